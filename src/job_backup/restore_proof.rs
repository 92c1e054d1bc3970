//! Decides whether the jobs of a backup may be enabled without a person. Does no I/O.
//!
//! Enabling a job starts all its future runs. That is only right if the backup was current when its cluster ended, and
//! if that cluster's StatefulSet was not deleted together with its data, which would mean that its user wanted it gone.
//!
//! [`judge`] returns a [`Proof`] of that, or the [`Doubt`] that remains. With a doubt, the jobs are restored but stay
//! disabled.
//!
//! The sidecar renews a [heartbeat](BackupHeartbeat) while it keeps the backup current. Servers that ran on after the
//! last heartbeat had expired have *outlived* the backup, and may have accepted changes that it lacks.
//! [`Ending::has_outlived`] decides whether that can have happened.

use std::fmt;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::common::k8s::backup_heartbeat::{BackupHeartbeat, ServerLife, ServersStopped};
use crate::job_definitions::restore_mark::Mark;

/// The UIDs of the objects around a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Installation {
    /// `None` for servers without a StatefulSet.
    pub set_uid: Option<String>,
    pub secret_uid: Option<String>,
}

/// The objects around the cluster that is running now.
#[derive(Clone, Debug, Default)]
pub struct Surroundings {
    pub installation: Installation,
    pub set_created_at: Option<Timestamp>,
    pub secret_created_at: Option<Timestamp>,
    /// When the scheduler of the cluster before this one was last seen running.
    pub predecessor_seen_at: Option<Timestamp>,
    /// Whether an earlier cluster has recorded that it could not update the backup.
    pub is_backup_outdated: bool,
    /// Whether the earlier cluster [may have outlived](Ending::has_outlived) the backup's last heartbeat.
    pub is_backup_outlived: bool,
}

/// The evidence of when the earlier servers stopped, after which no job could be changed.
#[derive(Clone, Copy, Debug)]
pub struct Ending<'a> {
    /// The controller's record of the stop.
    pub recorded: Option<ServersStopped>,
    /// The server pods that exist now.
    pub servers: &'a [ServerLife],
    /// A time by which the earlier servers had certainly stopped.
    pub stopped_by: Timestamp,
}

impl Ending<'_> {
    /// Returns false only with proof that the servers stopped, or that their nodes fell silent, before `last` expired. The
    /// time in which no server ran does not count.
    pub fn has_outlived(&self, last: BackupHeartbeat) -> bool {
        let end_in_pods = self.last_sign_in_pods(last).map_or(self.stopped_by, |time| time.min(self.stopped_by));
        // A record from before the heartbeat is about an earlier stop. Without a record, only the pods can tell.
        let Some(record) = self.recorded.filter(|record| record.noticed_at >= last.checked_at) else {
            return !last.is_final && end_in_pods > last.expires_at;
        };
        let first_end = if last.is_final { last.checked_at } else { record.at.min(self.stopped_by) };
        // The controller has missed a stop if the servers that it last saw starting have been replaced.
        let first_start = self.servers.iter().filter_map(|server| server.running_since).min();
        let unrecorded_run = match record.resumed_at.zip(first_start) {
            Some((resumed_at, first_start)) if resumed_at < first_start => end_in_pods.duration_since(resumed_at),
            _ => SignedDuration::ZERO,
        };
        let later_runs = record.ran_again_for.saturating_add(unrecorded_run.max(SignedDuration::ZERO));
        // Servers that ran again without a heartbeat use up the time that the heartbeat had left at the first stop.
        later_runs > last.expires_at.duration_since(first_end)
    }

    /// The latest time at which a pod shows that an earlier server was alive. Returns `None` if the pods set no such
    /// limit, as when a server has been running ever since the heartbeat.
    fn last_sign_in_pods(&self, last: BackupHeartbeat) -> Option<Timestamp> {
        let mut latest = None;
        for server in self.servers {
            if server.running_since.is_some_and(|since| since <= last.checked_at) {
                return None;
            }
            latest = latest.max(Some(server.earlier_life_until?));
        }
        latest
    }
}

/// Why a current backup belongs to this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The backed-up cluster ran in the StatefulSet that exists now, or neither cluster has one.
    SameStatefulSet,
    /// The Secret is itself a copy, so someone has asked for these jobs, as with a restore by Velero.
    RestoredSecret,
}

/// Why the restored jobs have to wait for a person. The `Display` implementation explains each case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    Outdated,
    Outlived,
    Reinstalled,
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Outdated => "the backup was out of date, so later changes are lost and deleted jobs are back",
            Self::Outlived => {
                "the servers may have run on after the backup was last checked, so later changes may be lost and deleted \
                 jobs may be back"
            }
            Self::Reinstalled => "the backup is from a StatefulSet that was deleted together with its data",
        })
    }
}

/// Judges a backup from `backed_up_at`. Its record names the `recorded` objects, unless 0.8.0 or earlier wrote it.
///
/// # Errors
/// Returns why there is no proof.
pub fn judge(recorded: Option<&Installation>, backed_up_at: Timestamp, now: &Surroundings) -> Result<Proof, Doubt> {
    if now.is_backup_outdated {
        return Err(Doubt::Outdated);
    }
    let last_seen = now.predecessor_seen_at.unwrap_or(backed_up_at).max(backed_up_at);
    let same_set = if now.is_backup_outlived { Err(Doubt::Outlived) } else { Ok(Proof::SameStatefulSet) };
    match recorded {
        Some(then) if then.set_uid == now.installation.set_uid => same_set,
        Some(then) if then.secret_uid != now.installation.secret_uid => Ok(Proof::RestoredSecret),
        // Without recorded UIDs, the times of creation show whether the StatefulSet or the Secret is a new one.
        None if now.set_created_at.is_none_or(|time| time <= last_seen) => same_set,
        None if now.secret_created_at.is_some_and(|time| time > backed_up_at) => Ok(Proof::RestoredSecret),
        _ => Err(Doubt::Reinstalled),
    }
}

/// The mark for the jobs of an automatic restore. The sidecar only ever enables those that had a proof.
pub fn mark_for(verdict: Result<Proof, Doubt>) -> Mark {
    if verdict.is_ok() { Mark::Automatic } else { Mark::Held }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn only_a_new_stateful_set_beside_the_old_secret_is_a_new_installation() {
        let uids = |set: Option<&str>, secret: &str| Installation {
            set_uid: set.map(Into::into),
            secret_uid: Some(secret.into()),
        };
        for (recorded_set, installation, expected) in [
            (Some("a"), uids(Some("a"), "s"), Ok(Proof::SameStatefulSet)),
            (None, uids(None, "s"), Ok(Proof::SameStatefulSet)),
            (Some("a"), uids(Some("b"), "t"), Ok(Proof::RestoredSecret)),
            (Some("a"), uids(None, "t"), Ok(Proof::RestoredSecret)),
            (Some("a"), uids(Some("b"), "s"), Err(Doubt::Reinstalled)),
            (None, uids(Some("b"), "s"), Err(Doubt::Reinstalled)),
        ] {
            let recorded = uids(recorded_set, "s");
            let now = Surroundings { installation, ..Surroundings::default() };
            assert_eq!(judge(Some(&recorded), at(0), &now), expected, "{now:?}");
            let now = Surroundings { is_backup_outdated: true, ..now };
            assert_eq!(judge(Some(&recorded), at(0), &now), Err(Doubt::Outdated));
        }
    }

    #[test]
    fn a_backup_is_outlived_unless_something_shows_that_the_servers_stopped_in_time() {
        let last = BackupHeartbeat { checked_at: at(100), expires_at: at(135), is_final: false };
        let record = |stop, noticed| {
            Some(ServersStopped {
                at: at(stop),
                noticed_at: at(noticed),
                ran_again_for: SignedDuration::ZERO,
                resumed_at: None,
            })
        };
        let pod = |since, until| ServerLife { running_since: Some(at(since)), earlier_life_until: Some(at(until)) };
        for (recorded, servers, stopped_by, expected) in [
            (None, vec![], 135, false),
            (None, vec![], 136, true),
            (record(90, 150), vec![pod(900, 890)], 905, false),
            (record(136, 136), vec![pod(900, 20)], 905, true),
            (record(50, 50), vec![pod(900, 890)], 905, true),
            (record(50, 50), vec![pod(900, 110), pod(900, 135)], 905, false),
            (None, vec![pod(900, 110), pod(900, 136)], 905, true),
            (None, vec![pod(900, 110), pod(100, 20)], 905, true),
            (None, vec![pod(900, 110), ServerLife::default()], 905, true),
        ] {
            let ending = Ending { recorded, servers: &servers, stopped_by: at(stopped_by) };
            assert_eq!(ending.has_outlived(last), expected, "{ending:?}");
            assert!(!ending.has_outlived(BackupHeartbeat { is_final: true, ..last }));
        }
    }

    #[test]
    fn later_servers_without_a_heartbeat_use_up_what_was_left_of_the_last_one() {
        let servers = &[ServerLife { running_since: Some(at(900)), earlier_life_until: Some(at(890)) }];
        // The first result is for a heartbeat that had 15 s left at the stop, and the second for a final one.
        for (ran_again_for, resumed_at, expected) in [
            (15, None, [false, false]),
            (16, None, [true, false]),
            (36, None, [true, true]),
            (0, Some(900), [false, false]),
            (0, Some(880), [false, false]),
            (10, Some(880), [true, false]),
            (0, Some(200), [true, true]),
        ] {
            let (ran_again_for, resumed_at) = (SignedDuration::from_secs(ran_again_for), resumed_at.map(at));
            let recorded = Some(ServersStopped { at: at(120), noticed_at: at(150), ran_again_for, resumed_at });
            let ending = Ending { recorded, servers, stopped_by: at(905) };
            let last = |is_final| BackupHeartbeat { checked_at: at(100), expires_at: at(135), is_final };
            assert_eq!([false, true].map(|is_final| ending.has_outlived(last(is_final))), expected, "{ending:?}");
        }
    }

    #[test]
    fn a_record_without_uids_is_judged_by_the_age_of_the_objects() {
        for (set, secret, seen, expected) in [
            (5, 5, None, Ok(Proof::SameStatefulSet)),
            (20, 5, Some(30), Ok(Proof::SameStatefulSet)),
            (20, 20, None, Ok(Proof::RestoredSecret)),
            (20, 5, Some(15), Err(Doubt::Reinstalled)),
        ] {
            let now = Surroundings {
                set_created_at: Some(at(set)),
                secret_created_at: Some(at(secret)),
                predecessor_seen_at: seen.map(at),
                ..Surroundings::default()
            };
            assert_eq!(judge(None, at(10), &now), expected, "{now:?}");
        }
    }
}
