//! Turns the [findings](crate::health) of a cluster into the result of a check. Does no I/O.

use super::{CheckResult, Fault, Topic};
use crate::cli::cluster::api_client::ApiError;
use crate::health::{Finding, Severity};

pub const TOPIC: Topic = Topic { unit: "cluster", statement: "the servers, agents and jobs are healthy" };

/// An error fails the check. Without one, a finding that is unknown makes the outcome unknown. Warnings do neither.
pub fn check_cluster(namespace: &str, cluster: &str, findings: &[Finding]) -> CheckResult {
    let of = |severity| findings.iter().filter(move |finding| finding.severity == severity);
    let faults = |severity| of(severity).map(|it| Fault::new(it.code, &it.problem, &it.fix)).collect::<Vec<_>>();
    let errors = faults(Severity::Error);
    let result = match of(Severity::Unknown).next() {
        Some(unknown) if errors.is_empty() => Err(ApiError { status: 0, message: unknown.problem.clone() }),
        _ => Ok(errors),
    };
    let state = if of(Severity::Warning).next().is_some() { "need attention" } else { "are healthy" };
    let description = format!("{namespace}: the servers, agents and jobs of {cluster} {state}");
    let failure = format!("{namespace}: a server, an agent or a job of {cluster} has a problem");
    CheckResult::new(description, failure, result)
        .with_warnings(faults(Severity::Warning))
        .in_namespace(namespace, TOPIC)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::commands::check::Grade;
    use crate::common::diagnostics::JOB_BLOCKED;
    use crate::common::text::Names;

    #[test]
    fn the_most_severe_finding_decides_the_outcome_and_a_warning_passes() {
        let check = |severities: &[Severity]| {
            let finding = |severity: &Severity| Finding {
                code: JOB_BLOCKED,
                severity: *severity,
                subjects: Names::default(),
                problem: severity.text().into(),
                fix: String::new(),
            };
            check_cluster("billing", "cron", &severities.iter().map(finding).collect::<Vec<_>>())
        };
        assert!(check(&[]).to_string().starts_with("ok"));
        let warning = check(&[Severity::Warning]);
        assert!(warning.outcome == Grade::Ok && warning.to_string().starts_with("warning"), "{warning}");
        assert!(!warning.to_string().contains("healthy"), "a cluster that is scaled to zero only has a warning");
        assert_eq!(check(&[Severity::Unknown, Severity::Warning]).outcome, Grade::Unknown);
        assert_eq!(check(&[Severity::Error, Severity::Unknown]).outcome, Grade::Failed);
    }
}
