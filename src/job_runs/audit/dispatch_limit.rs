//! Derives from dkron's settings how long it tries to reach a node.

use k8s_openapi::jiff::SignedDuration;

use crate::common::protocol::diagnosis::DispatchRetries;
use crate::job_runs::trace::CONNECT_TIMEOUT;

/// The limit with dkron's default settings, by which it tries to reach an unresponsive node for 47 s.
const DEFAULT_LIMIT: SignedDuration = SignedDuration::from_secs(55);

/// How long after its due time a run can still start, if dkron has these settings.
pub fn dispatch_limit(settings: &DispatchRetries) -> SignedDuration {
    const MARGIN: SignedDuration = SignedDuration::from_secs(8);
    const LONGEST: SignedDuration = SignedDuration::from_hours(24);
    let interval = |text: &Option<String>, default| {
        let interval = text.as_ref().and_then(|text| text.parse::<SignedDuration>().ok());
        interval.unwrap_or(SignedDuration::from_secs(default)).clamp(SignedDuration::ZERO, LONGEST)
    };
    let max_pause = interval(&settings.max_interval, 30);
    let mut pause = interval(&settings.initial_interval, 1).min(max_pause);
    let mut limit = CONNECT_TIMEOUT + MARGIN;
    for _retry in 0..settings.count.as_ref().and_then(|count| count.parse::<u64>().ok()).unwrap_or(3) {
        limit += pause + CONNECT_TIMEOUT;
        pause = max_pause.min(pause * 2);
        if limit > LONGEST {
            break;
        }
    }
    limit.clamp(DEFAULT_LIMIT, LONGEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_a_dispatch_follows_dkrons_settings() {
        let limit = |count: &str, initial_interval: &str| {
            let [count, initial_interval] = [count, initial_interval].map(|text| Some(text.to_owned()));
            dispatch_limit(&DispatchRetries { count, initial_interval, max_interval: None }).as_secs()
        };
        assert_eq!(dispatch_limit(&DispatchRetries::default()), DEFAULT_LIMIT);
        assert_eq!([limit("0", "1s"), limit("many", "soon"), limit("7", "1s"), limit("3", "1m")], [55, 55, 179, 138]);
        assert_eq!(limit("9223372036854775807", "2000000h"), 86_400);
    }
}
