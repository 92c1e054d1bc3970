//! Every time that the procedure knows, and why it is that long.

use std::time::Duration;

const fn ms(time: u64) -> Duration {
    Duration::from_millis(time)
}

/// Between two looks while something is about to change: others wait for what is seen.
pub const HURRY: Duration = ms(250);
/// Between two looks while nothing is.
pub const CALM: Duration = ms(1_000);
/// Between two looks at the own dkron while it starts or stops: it is near, and each answer moves things on.
pub const OWN: Duration = ms(100);
/// Between two thoughts of a stop, and the age of a raft configuration by which it goes: the leader changes it at any moment.
pub const STOP: Duration = ms(50);
/// Word of a TERM has reached everybody: a look each 0.25 s, and 0.8 s until silence is an answer.
pub const NEWS: Duration = ms(1_000);
/// A raft configuration older than this says nothing to who is about to go.
pub const READ: Duration = ms(1_000);
/// The same while nothing happens: readiness and the marker follow it.
pub const READ_CALM: Duration = ms(10_000);
/// A request without an answer is asked again: dkron's own command line gives up after 10 s.
pub const ANSWER: Duration = ms(12_000);
/// Kubernetes' word comes within a second or two. Without it this server goes on, knowing less.
pub const WORD: Duration = ms(3_000);
/// The removal of an entry takes milliseconds: it is waited for so long, and is never a condition.
pub const REMOVAL: Duration = ms(3_000);
/// `desired.json` is written each 10 s: after three of them it says nothing any more.
pub const DESIRED: Duration = ms(30_000);
/// serf keeps the name of a dead member for 30 s, and notices a little later.
pub const NAME: Duration = ms(35_000);
/// Who has lost its own name shows that of others alive for ever: nobody is believed for longer than a name can be taken.
pub const NAME_AT_MOST: Duration = ms(100_000);
/// dkron serves 1 to 3 s after its start: whoever has not by then is no longer waited for.
pub const START: Duration = ms(10_000);
/// Those who can elect have done so after 1 to 5 s.
pub const ELECTION: Duration = ms(10_000);
/// Who was taken out comes after the others, unless they lead nobody for so long: an empty server may have to vote first.
pub const OUT: Duration = ms(60_000);
/// Gossip shows a new server everywhere within a second or two: then it has lost its name, or never joined.
pub const UNSEEN: Duration = ms(15_000);
/// `/health` may fail while a plugin is started anew; one that has exited for good stays away.
pub const UNHEALTHY: Duration = ms(30_000);
/// Nobody leads: a person is told, and again after the same time.
pub const UNLED: Duration = ms(60_000);
/// Between two restarts of dkron by the wrapper: a name needs up to 63 s to be free.
pub const AGAIN: Duration = ms(75_000);
/// dkron died five times within this time: something is wrong that a restart does not mend.
pub const DEATHS: Duration = ms(60_000);
/// The interval between two readings of the Raft logs during a leadership transfer. An election takes 10 to 60 ms.
pub const LOG_POLL_INTERVAL: Duration = ms(25);
/// If the leader's log has not grown for this long, the dispatches of the current second are taken to be complete.
pub const MIN_LOG_PAUSE: Duration = ms(200);
/// How long a transfer waits for such a pause. Jobs keep running meanwhile, but a very busy leader may never pause.
pub const LOG_PAUSE_TIMEOUT: Duration = ms(20_000);
/// How long a transfer waits if the logs cannot be read at all.
pub const LOG_READ_TIMEOUT: Duration = ms(3_000);
/// A server that has been a voter for this long is assumed to have replayed its log, and could start the scheduler at once.
pub const SETTLING_TIME: Duration = ms(60_000);
/// An election after a hand-over that missed takes 1 to 2 s.
pub const HAND_OVER: Duration = ms(2_500);
/// The leader looks each second for who has come, or each second one: whom it has taken out and sees alive it takes up again by then.
pub const LOOKS: Duration = ms(2_250);
/// Where all stop, the higher ones have ended a second or two after TERM came: a lower one waits no longer for them.
pub const ORDER: Duration = ms(3_000);
/// The end of the grace period that a stop keeps for itself: hand-over, leave, TERM and KILL.
pub const FAREWELL: Duration = ms(30_000);
/// The last of it, for TERM and KILL alone.
pub const LAST: Duration = ms(10_000);
/// dkron gets at least this long between SIGTERM and SIGKILL, however short the grace period. An idle one exits in 0.1 s.
pub const MIN_EXIT_TIMEOUT: Duration = ms(5_000);
/// dkron is killed this long before the grace period ends, so that the sidecar, which polls every 2 s, can write the Event.
pub const EVENT_RESERVE: Duration = ms(3_000);
/// The timeout of one liveness probe, and the interval between two.
pub const PROBE_TIMEOUT: Duration = ms(5_000);
/// The interval between two requests to `/v1/busy`, each of which makes dkron call every server.
pub const RUNS_POLL_INTERVAL: Duration = ms(500);
/// A leave that has no runs to wait for takes about 1.7 s.
pub const IDLE_LEAVE_TIMEOUT: Duration = ms(3_000);
