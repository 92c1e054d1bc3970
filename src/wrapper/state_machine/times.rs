//! The timeouts and intervals of the state machine, and the reasons for their values.

use std::time::Duration;

// Polling

/// The polling interval while a change is expected, because other servers are then waiting for this one to react.
pub const FAST_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The polling interval while nothing is changing.
pub const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The polling interval for the local dkron while it starts or stops. Local polls are cheap, and each can unblock the
/// next step. When all servers stop together, peers are polled at this interval too.
pub const LOCAL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The interval between ticks during a shutdown. It is also the maximum age of the Raft configuration that a server's
/// final decision to leave the cluster is based on, because the leader can change the configuration at any moment.
pub const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time in which every peer notices a change of this server's phase, such as the start of a shutdown. Peers poll
/// every 0.25 s, and a poll without a response takes 0.8 s.
pub const PROPAGATION_DELAY: Duration = Duration::from_secs(1);

/// The interval between two readings of the Raft configuration during a shutdown or a membership change, and the delay
/// before a failed reading is retried.
pub const RAFT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between two readings of the Raft configuration in a stable cluster. The readings keep the readiness
/// probe and the member list in the marker file (`dkron-ha.json`) up to date.
pub const SLOW_RAFT_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// How long the state machine waits for the response to an action. dkron's own CLI gives up after 10 s.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

// Kubernetes

/// How long a decision waits for an up-to-date `desired.json`, the sidecar's report of the StatefulSet's state, which
/// normally arrives within 1 to 2 s. After that, the server decides without it.
pub const DESIRED_STATE_TIMEOUT: Duration = Duration::from_secs(3);

/// `desired.json` is stale at this age. The sidecar rewrites it every 10 s.
pub const DESIRED_STATE_MAX_AGE: Duration = Duration::from_secs(30);

// Startup

/// How long a server waits for a response about the removal of its own Raft entry, which normally takes milliseconds.
/// After that, the server proceeds without the response.
pub const REMOVAL_TIMEOUT: Duration = Duration::from_secs(3);

/// How long Serf blocks the name of a failed member. It keeps the name for 30 s, and drops it a little later.
pub const NAME_RELEASE_DELAY: Duration = Duration::from_secs(35);

/// How long after its own start the wrapper still waits for the peers' Serf to release this server's node name from a
/// previous IP address.
///
/// A peer that has lost a name conflict itself shows other members as alive forever, and so never releases the name.
/// The wait therefore ends after the longest time for which Serf can normally block a name.
pub const NAME_CONFLICT_TIMEOUT: Duration = Duration::from_secs(100);

/// How long a server waits for a dkron, its own or a peer's, to begin serving. That normally takes 1 to 3 s.
pub const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Servers that have not elected a leader after this long are assumed to be unable to. An election takes 1 to 5 s.
pub const ELECTION_WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a server that was removed from the Raft configuration waits for the others to elect a leader without it.
/// The delay is long because a server with an empty disk may have to start and vote first.
pub const REMOVED_SERVER_START_DELAY: Duration = Duration::from_secs(60);

/// The interval at which a server that is waiting to start dkron, for example for its peers, logs the reason again.
pub const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The interval at which a problem that needs an operator is logged again.
pub const PROBLEM_LOG_INTERVAL: Duration = Duration::from_secs(60);

// Supervision

/// dkron is restarted if its peers have not seen it alive for this long. Gossip spreads a new member within 1 to 2 s,
/// so by then dkron has lost a conflict over its node name, or has never joined.
pub const UNSEEN_TIMEOUT: Duration = Duration::from_secs(15);

/// dkron is restarted if `/health` fails for this long. It can fail briefly while a plugin restarts, but a plugin that
/// has exited permanently does not come back.
pub const UNHEALTHY_TIMEOUT: Duration = Duration::from_secs(30);

/// After this long without a leader, the server reports DKHA-302. It is also how long dkron 4 runs with a Raft
/// configuration that cannot reach quorum before it is restarted to recover.
pub const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(60);

/// The minimum time since the wrapper last restarted dkron to fix a fault, before it does so again because the peers do
/// not see dkron in Serf or because `/health` fails. Serf can need 63 s to release a node name.
pub const MIN_RESTART_INTERVAL: Duration = Duration::from_secs(75);

/// The period over which dkron's crashes are counted. After five crashes within it the wrapper exits, because they
/// indicate a problem that restarts do not fix.
pub const CRASH_WINDOW: Duration = Duration::from_secs(60);

/// How long a server must appear scaled away, and not alive in Serf, before the leader removes it from Raft. The delay
/// protects a new server that Serf does not show yet.
pub const SURPLUS_REMOVAL_DELAY: Duration = Duration::from_secs(3);

/// The timeout of one liveness probe that the wrapper sends to dkron, and the interval between two probes.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

// Leadership transfer

/// The interval between two readings of the Raft logs during a leadership transfer. An election takes 10 to 60 ms.
pub const LOG_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// If the leader's Raft log has not grown for this long, the leader is assumed to have dispatched all jobs that are due
/// in the current second, so that leadership can be transferred.
pub const MIN_LOG_PAUSE: Duration = Duration::from_millis(200);

/// How long a leadership transfer waits for the leader's Raft log to stop growing before it proceeds anyway. Jobs keep
/// running during the wait, but it needs a limit because the log of a very busy leader may never stop growing.
pub const LOG_PAUSE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a leadership transfer waits before it proceeds anyway, if the leader's Raft log cannot be read at all.
pub const LOG_READ_TIMEOUT: Duration = Duration::from_secs(3);

/// A server that has been a voter for this long is assumed to have replayed its log, so that it could start the
/// scheduler at once if it became the leader.
pub const LOG_REPLAY_TIME: Duration = Duration::from_secs(60);

/// How long a leadership transfer waits for a response or a new leader before it tries again. If the follower that was
/// asked to take over does not win, the ordinary election that follows takes 1 to 2 s.
pub const TRANSFER_ROUND_TIMEOUT: Duration = Duration::from_millis(2_500);

// Shutdown

/// How long a stopping server that was removed from Raft watches for the leader to add it again. The leader does that
/// to servers that are still alive in Serf, when it reconciles Raft with Serf every 1 or 2 s.
pub const LEADER_RECONCILE_TIMEOUT: Duration = Duration::from_millis(2_250);

/// When all servers stop, how long a server waits for those with higher ordinals to exit. They normally need 1 to 2 s.
pub const EXIT_ORDER_TIMEOUT: Duration = Duration::from_secs(3);

/// The last part of the pod's termination grace period, which is reserved for transferring leadership, leaving the
/// cluster, and stopping dkron with SIGTERM and SIGKILL.
pub const SHUTDOWN_RESERVE: Duration = Duration::from_secs(30);

/// The last part of [`SHUTDOWN_RESERVE`], which is reserved for SIGTERM and SIGKILL alone.
pub const EXIT_RESERVE: Duration = Duration::from_secs(10);

/// The minimum time between SIGTERM and SIGKILL, however short the grace period. An idle dkron exits in 0.1 s.
pub const MIN_EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// dkron is killed this long before the grace period ends, so that the sidecar, which polls every 2 s, can still write
/// the Event that reports the kill.
pub const EVENT_RESERVE: Duration = Duration::from_secs(3);

/// The interval between two requests to `/v1/busy`, each of which makes dkron call every server.
pub const RUNS_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a stopping server still waits for dkron to leave the cluster once no job is running on it. Without running
/// jobs, leaving takes about 1.7 s.
pub const IDLE_LEAVE_TIMEOUT: Duration = Duration::from_secs(3);
