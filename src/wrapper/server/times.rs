//! The timeouts and intervals of the state machine, and the reasons for their values.

use std::time::Duration;

// Polling

/// How often the wrapper polls its peers while it expects the cluster to change. The interval is short because other
/// servers are then waiting for this one to react.
pub const FAST_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How often the wrapper polls its peers and the local dkron while nothing in the cluster is changing.
pub const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often the wrapper polls its peers while all of them are healthy members of the cluster. It does not rely on these
/// polls to notice a failed peer or leader: the local dkron reports those, and the polls then speed up at once.
pub const SETTLED_POLL_INTERVAL: Duration = Duration::from_secs(3);

/// How often the wrapper polls the local dkron while dkron starts or stops. The interval is short because local polls
/// are cheap, and each can unblock the next step of the startup or shutdown. When all servers stop together, peers are
/// polled at this interval too.
pub const LOCAL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How often the state machine runs (`Input::Tick`) during a shutdown, or just before it restarts dkron.
///
/// A server also makes its final decision to leave the cluster only from a reading of the Raft configuration that is at
/// most this old, because the leader can change the configuration at any moment.
pub const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long it takes until a peer that is stopping or restarting too has noticed a change of this server's `Phase`.
/// A stopping peer polls this server every 0.25 s, and a poll that gets no response takes 0.8 s.
pub const PROPAGATION_DELAY: Duration = Duration::from_secs(1);

/// The interval between two readings of the Raft configuration during a shutdown or a membership change, and the delay
/// before a failed reading is retried.
pub const RAFT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between two readings of the Raft configuration in a stable cluster. The readings keep the readiness
/// probe and the member list in the marker file (`dkron-ha.json`) up to date.
pub const SLOW_RAFT_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// How long the state machine waits for the response to a request to dkron, such as reading the Raft configuration or
/// leaving the cluster. This is a little longer than the 10 s after which dkron's own CLI gives up.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

// Kubernetes

/// How long a server delays a startup or shutdown decision to wait for an up-to-date `desired.json`, the sidecar's
/// report of the StatefulSet's state. The report normally arrives within 1 to 2 s. After this timeout, the server
/// decides without it.
pub const DESIRED_STATE_TIMEOUT: Duration = Duration::from_secs(3);

/// The age at which `desired.json`, the sidecar's report of the StatefulSet's state, counts as stale. The sidecar
/// rewrites the file every 13 s.
pub const DESIRED_STATE_MAX_AGE: Duration = Duration::from_secs(30);

// Startup

/// How long a server waits for confirmation that its own entry has been removed from the Raft configuration, which
/// normally takes milliseconds. After this timeout, the server continues its startup or shutdown without the
/// confirmation.
pub const REMOVAL_TIMEOUT: Duration = Duration::from_secs(3);

/// How long Serf refuses to let a new IP address use the node name of a failed member. Serf reserves the name for 30 s,
/// and releases it a little later.
pub const NAME_RELEASE_DELAY: Duration = Duration::from_secs(35);

/// How long after its own start the wrapper still waits for the peers' Serf to release this server's node name, if Serf
/// still associates that name with a previous IP address.
///
/// The wait needs a limit because a peer that has itself lost a conflict over its node name shows other members as
/// alive forever, and so never releases their names. The limit is the longest time for which Serf can normally reserve
/// a name.
pub const NAME_CONFLICT_TIMEOUT: Duration = Duration::from_secs(100);

/// How long a server waits for a dkron, its own or a peer's, to begin serving. That normally takes 1 to 3 s.
pub const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

/// If the servers have not elected a leader after this long, the wrapper assumes that they cannot elect one. An
/// election normally takes 1 to 5 s.
pub const ELECTION_WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a server that was removed from the Raft configuration delays starting dkron, so that the other servers can
/// elect a leader without it. The delay is long because that election may have to wait for a server with an empty disk
/// to start and vote.
pub const REMOVED_SERVER_START_DELAY: Duration = Duration::from_secs(60);

/// How often a server that is waiting to start dkron, for example because its peers are not up yet, repeats the log
/// message that says why it is waiting.
pub const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// How long a start or a shutdown may wait without saying for what. Ordinary ones wait for up to 4 s.
pub const SILENT_WAIT_LIMIT: Duration = Duration::from_secs(6);

/// The interval at which a problem that needs an operator is logged again.
pub const PROBLEM_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// How long a server that has started stays unready while its jobs differ from the leader's. The wait needs a limit
/// because they may never match, and a rollout would then never finish.
pub const LOG_REPLAY_TIMEOUT: Duration = Duration::from_secs(180);

/// If the leader's jobs cannot be read for this long, the wrapper stops comparing them with the local ones.
pub const LEADER_JOBS_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for reading one server's jobs. dkron needs 0.3 s of CPU time to list 10,000.
pub const JOB_LIST_TIMEOUT: Duration = Duration::from_secs(10);

// Supervision

/// The wrapper restarts dkron if the peers have not seen it alive in Serf for this long. Gossip normally spreads a new
/// member within 1 to 2 s, so a dkron that is still missing has either lost a conflict over its node name or never
/// joined.
pub const UNSEEN_TIMEOUT: Duration = Duration::from_secs(15);

/// Replaces [`UNSEEN_TIMEOUT`] if the fault may lie with the peers. The server may have learned of the fault up to
/// [`SETTLED_POLL_INTERVAL`] late, so the restart still comes about 30 s after it.
pub const LONG_UNSEEN_TIMEOUT: Duration = Duration::from_secs(28);

/// The wrapper restarts dkron if it has not followed the peers' leader for this long. A new leader may dial this server's
/// previous address before Serf has told it the new one, and then tries again only after Raft's timeout of 30 s.
pub const NOT_FOLLOWING_TIMEOUT: Duration = Duration::from_secs(35);

/// Replaces [`NOT_FOLLOWING_TIMEOUT`] after a restart. A leader retries a follower that has failed at least every 11 s.
pub const STILL_NOT_FOLLOWING_TIMEOUT: Duration = Duration::from_secs(20);

/// The wrapper restarts dkron if dkron's `/health` fails for this long. The delay tolerates the brief failure while a
/// dkron plugin restarts. A longer failure needs the restart, because a plugin that has exited permanently does not
/// come back by itself.
pub const UNHEALTHY_TIMEOUT: Duration = Duration::from_secs(30);

/// After this long without a leader, the server reports the error DKHA-302 (the cluster has Raft state but no leader).
pub const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(60);

/// After the wrapper has restarted dkron to fix any fault, it waits this long before a restart that it coordinates with
/// its peers. The interval exceeds the 63 s that Serf can need to release the node name of the previous dkron process.
pub const MIN_RESTART_INTERVAL: Duration = Duration::from_secs(75);

/// While a server stays cut off, the interval between its restarts doubles up to this.
pub const MAX_RESTART_INTERVAL: Duration = Duration::from_secs(600);

/// The period over which dkron's crashes are counted. After five crashes within it the wrapper exits, because they
/// indicate a problem that restarts do not fix.
pub const CRASH_WINDOW: Duration = Duration::from_secs(60);

/// How long a server must appear to be removed by a scale-down, and not be alive in Serf, before the leader removes it
/// from Raft. The delay prevents the removal of a new server that Serf does not show yet.
pub const SURPLUS_REMOVAL_DELAY: Duration = Duration::from_secs(3);

/// A server that has known no leader for this long may have missed entries that the leader has since compacted.
pub const CONTACT_LOSS_TIME: Duration = Duration::from_secs(10);

/// How long after regaining contact a server may still receive a snapshot. The leader retries a follower at least every
/// 10 s. This must stay below the 120 s after which a new dkron process first takes a snapshot itself.
pub const CATCH_UP_TIME: Duration = Duration::from_secs(60);

/// The timeout of one liveness probe that the wrapper sends to dkron, and the interval between two such probes.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

// Leadership transfer

/// How often the wrapper reads the position of each server's Raft log during a leadership transfer. The interval is
/// short because the election that a transfer starts takes only 10 to 60 ms.
pub const LOG_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// If the leader's Raft log has not grown for this long, the leader is assumed to have dispatched all jobs that are due
/// in the current second, so that leadership can be transferred.
pub const MIN_LOG_PAUSE: Duration = Duration::from_millis(200);

/// How long a leadership transfer waits for the leader's Raft log to stop growing before it proceeds anyway. Jobs keep
/// running during the wait, but the wait needs a limit because the log of a very busy leader may never stop growing.
pub const LOG_PAUSE_TIMEOUT: Duration = Duration::from_secs(20);

/// If the position of the leader's Raft log cannot be read at all, the wrapper keeps trying for this long, and then
/// transfers leadership without knowing whether the log has stopped growing.
pub const LOG_READ_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the wrapper waits for a response or a new leader after it has asked a follower to take over leadership,
/// before it asks again. This leaves time for the ordinary election, of 1 to 2 s, that follows if that follower does
/// not win.
pub const TRANSFER_ROUND_TIMEOUT: Duration = Duration::from_millis(2_500);

// Shutdown

/// How long a stopping server that was removed from Raft watches whether the leader adds it to Raft again. That can
/// happen because the leader reconciles Raft with Serf every 1 or 2 s, and adds every server that is still alive in
/// Serf.
pub const LEADER_RECONCILE_TIMEOUT: Duration = Duration::from_millis(2_250);

/// How long a stopping server waits for servers with empty disks that in turn wait for it. If their votes can elect a
/// leader, they start after [`ELECTION_WAIT_TIMEOUT`].
pub const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(20);

/// When all servers stop together, each waits up to this long for the servers with higher ordinals to exit first. Those
/// servers normally need 1 to 2 s.
pub const EXIT_ORDER_TIMEOUT: Duration = Duration::from_secs(3);

/// The last part of the pod's termination grace period, which is reserved for transferring leadership, leaving the
/// cluster, and stopping dkron with SIGTERM and SIGKILL.
pub const SHUTDOWN_RESERVE: Duration = Duration::from_secs(30);

/// The last part of the pod's termination grace period, which is reserved solely for stopping dkron with SIGTERM and
/// SIGKILL. It is included in [`SHUTDOWN_RESERVE`].
pub const EXIT_RESERVE: Duration = Duration::from_secs(10);

/// The minimum time between sending SIGTERM and SIGKILL to dkron, however short the pod's termination grace period is.
/// An idle dkron needs only 0.1 s to exit.
pub const MIN_EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// If dkron has not exited, the wrapper kills it this long before the pod's termination grace period ends. That leaves
/// time for the sidecar, which polls the wrapper every 2 s, to write the Kubernetes Event that reports the kill.
pub const EVENT_RESERVE: Duration = Duration::from_secs(3);

/// How long a server waits for anything after a SIGTERM that came without the deletion of its pod. The deadline is then
/// unknown. A node that shuts down typically sends SIGKILL 15 to 25 s later.
pub const UNKNOWN_DEADLINE_WAIT: Duration = Duration::from_secs(5);

/// How often a stopping server lists the job runs that it has dispatched.
pub const RUNS_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A stopping server does not wait for a run on another node that has lasted this long. The server leaves just as a run
/// reaches this age, so it is not a round number at which jobs tend to end.
pub const LONG_RUN_AGE: Duration = Duration::from_secs(65);

/// How long Serf may take to tell every agent about a new server.
pub const JOIN_GOSSIP_TIME: Duration = Duration::from_secs(2);

/// How long after the end of a run the leader may need to send its notifications, and to start its retry or its first
/// child. The pause before a retry is the longest part: 11 s before the tenth attempt of a job that takes an hour.
pub const FOLLOW_UP_TIME: Duration = Duration::from_secs(15);

/// How long dkron may take to start a child job after the one before it has ended. It lists neither in between.
pub const NEXT_CHILD_TIME: Duration = Duration::from_secs(2);

/// How long Serf needs to tell the other members that this server has left: two rounds of gossip. dkron's leave takes a
/// second longer.
pub const LEAVE_GOSSIP_TIME: Duration = Duration::from_millis(400);

/// How long a stopping server still waits for dkron to leave the cluster once no job is running on it. Without running
/// jobs, leaving takes about 1.7 s.
pub const IDLE_LEAVE_TIMEOUT: Duration = Duration::from_secs(3);
