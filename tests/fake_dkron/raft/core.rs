//! The Raft state and the rules for elections, log replication and commitment.
//!
//! This module writes to the Raft storage, but has no sockets or threads, and takes the time as an argument.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::message::{AppendRequest, AppendResponse, ElectionKind, VoteRequest, VoteResponse};
use super::storage::{Entry, Payload, Server, Storage};
use crate::jobs::store::Store;
use crate::random;
use crate::version::MajorVersion;

/// How much work on the job store may be done at once, to make up for the time between two ticks.
const MAX_APPLY_BURST: Duration = Duration::from_millis(50);

const MAX_ENTRIES_PER_REQUEST: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Follower,
    Candidate,
    Leader,
    /// Raft has stopped for good, because the node left the cluster or because, as the leader, it removed itself from
    /// the configuration.
    Shutdown,
}

/// An election or pre-vote in which this server is the candidate.
struct Election {
    term: u64,
    is_pre_vote: bool,
    /// The IDs of the servers that have granted their vote.
    votes: BTreeSet<String>,
}

/// What the leader knows about one follower.
struct Progress {
    /// The index of the next entry to send.
    next_index: u64,
    /// The highest index that the follower is known to have.
    match_index: u64,
    last_contact: Instant,
}

#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// The minimum heartbeat and election timeout. The actual timeout is random, and up to twice as long.
    pub election: Duration,
    /// A leader steps down if it has had no contact with a majority for this long.
    pub leader_lease: Duration,
}

/// One server's Raft state.
pub struct Core {
    id: String,
    address: String,
    uses_pre_vote: bool,
    timeouts: Timeouts,
    pub storage: Storage,
    /// The job store, to which committed commands are applied.
    pub store: Store,
    role: Role,
    leader: Option<Server>,
    commit_index: u64,
    applied_index: u64,
    /// When real dkron would have finished applying the entry at `applied_index`.
    applying_until: Instant,
    /// When the election timer was last reset, for example by a message from the leader.
    election_timer_start: Instant,
    /// The current randomised election timeout.
    election_timeout: Duration,
    election: Option<Election>,
    /// The followers' progress by server ID. Only meaningful on the leader.
    progress: BTreeMap<String, Progress>,
}

impl Core {
    pub fn new(local: Server, version: MajorVersion, timeouts: Timeouts, storage: Storage, now: Instant) -> Self {
        Self {
            id: local.id,
            address: local.address,
            uses_pre_vote: version == MajorVersion::V4,
            timeouts,
            storage,
            store: Store::new(version),
            role: Role::Follower,
            leader: None,
            commit_index: 0,
            applied_index: 0,
            applying_until: now,
            election_timer_start: now,
            election_timeout: random::add_jitter(timeouts.election),
            election: None,
            progress: BTreeMap::new(),
        }
    }

    pub fn role(&self) -> Role {
        self.role
    }

    pub fn leader(&self) -> Option<&Server> {
        self.leader.as_ref()
    }

    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    pub fn commit_index(&self) -> u64 {
        self.commit_index
    }

    pub fn is_leader_in(&self, term: u64) -> bool {
        self.role == Role::Leader && self.storage.term == term
    }

    /// The servers in the latest Raft configuration, which may not be committed yet.
    pub fn servers(&self) -> Vec<Server> {
        self.storage.servers().to_vec()
    }

    pub fn shut_down(&mut self) {
        self.role = Role::Shutdown;
        self.leader = None;
        self.election = None;
    }

    fn quorum(&self) -> usize {
        self.storage.servers().len() / 2 + 1
    }

    fn is_voter(&self, id: &str) -> bool {
        self.storage.servers().iter().any(|server| server.id == id)
    }

    fn reset_election_timer(&mut self, now: Instant) {
        self.election_timer_start = now;
        self.election_timeout = random::add_jitter(self.timeouts.election);
    }

    fn become_follower(&mut self, term: u64, now: Instant) {
        if term > self.storage.term {
            self.storage.set_term(term, None);
        }
        self.role = Role::Follower;
        self.election = None;
        self.reset_election_timer(now);
    }

    /// Checks the timeouts. A leader steps down when its lease expires, and any other voter starts an election when its
    /// election timeout expires. Returns the vote request to send to the other servers, if any.
    pub fn tick(&mut self, now: Instant) -> Option<VoteRequest> {
        match self.role {
            Role::Shutdown => None,
            Role::Leader => {
                let is_in_contact = |server: &&Server| {
                    let is_recent =
                        |progress: &Progress| now.duration_since(progress.last_contact) < self.timeouts.leader_lease;
                    server.id == self.id || self.progress.get(&server.id).is_some_and(is_recent)
                };
                if self.servers().iter().filter(is_in_contact).count() < self.quorum() {
                    self.leader = None;
                    self.become_follower(self.storage.term, now);
                }
                None
            }
            Role::Follower | Role::Candidate => {
                if now.duration_since(self.election_timer_start) < self.election_timeout {
                    return None;
                }
                self.leader = None;
                self.reset_election_timer(now);
                let kind = if self.uses_pre_vote { ElectionKind::PreVote } else { ElectionKind::Normal };
                self.is_voter(&self.id).then(|| self.start_election(kind, now))
            }
        }
    }

    /// Starts an election immediately, even if there is a leader. Returns the vote request to send, or `None` if this
    /// server has shut down or is not a voter.
    pub fn handle_timeout_now(&mut self, now: Instant) -> Option<VoteRequest> {
        if self.role == Role::Shutdown || !self.is_voter(&self.id) {
            return None;
        }
        self.leader = None;
        Some(self.start_election(ElectionKind::LeadershipTransfer, now))
    }

    /// Becomes a candidate for the next term, and returns the vote request to send to the other servers.
    fn start_election(&mut self, kind: ElectionKind, now: Instant) -> VoteRequest {
        let term = self.storage.term + 1;
        let is_pre_vote = kind == ElectionKind::PreVote;
        self.role = Role::Candidate;
        if !is_pre_vote {
            self.storage.set_term(term, Some(self.id.clone()));
        }
        self.election = Some(Election { term, is_pre_vote, votes: BTreeSet::from([self.id.clone()]) });
        let last_log_index = self.storage.last_index();
        let last_log_term = self.storage.term_at(last_log_index);
        let request = VoteRequest { term, candidate_id: self.id.clone(), last_log_index, last_log_term, kind };
        // In a single-server cluster, the candidate's own vote is already a majority.
        self.count_votes(now).unwrap_or(request)
    }

    /// Acts on a majority of votes, if there is one. Winning an election makes this server the leader. Winning a
    /// pre-vote starts the real election, and returns its vote request.
    fn count_votes(&mut self, now: Instant) -> Option<VoteRequest> {
        let election = self.election.as_ref()?;
        if election.votes.len() < self.quorum() {
            return None;
        }
        if election.is_pre_vote {
            return Some(self.start_election(ElectionKind::Normal, now));
        }
        self.become_leader(now);
        None
    }

    fn become_leader(&mut self, now: Instant) {
        self.role = Role::Leader;
        self.election = None;
        self.leader = Some(Server { id: self.id.clone(), address: self.address.clone() });
        let next_index = self.storage.last_index() + 1;
        let initial_progress = |server: Server| (server.id, Progress { next_index, match_index: 0, last_contact: now });
        self.progress = self.servers().into_iter().map(initial_progress).collect();
        // A Raft configuration that was recovered from `peers.json` is not in the log. The new leader appends it as its
        // first entry, so that it also reaches the servers that do not have that file.
        let first_payload =
            if self.storage.is_from_peers_json() { Payload::Configuration(self.servers()) } else { Payload::Noop };
        self.append(first_payload, now);
    }

    /// Appends an entry to the leader's log, and returns its index.
    pub fn append(&mut self, payload: Payload, now: Instant) -> u64 {
        let index = self.storage.last_index() + 1;
        let previous_servers = self.servers();
        self.storage.put_entry(index, Entry { term: self.storage.term, payload });
        for server in self.servers() {
            let is_added = !previous_servers.iter().any(|previous| previous.id == server.id);
            let initial_progress = Progress { next_index: index, match_index: 0, last_contact: now };
            let progress = self.progress.entry(server.id).or_insert(initial_progress);
            if is_added {
                // If a server was removed from the Raft configuration and is added again, the leader still has its old
                // time of last contact. Reset that time. Otherwise the period in which the server was not a member
                // would count as lost contact when the leader checks its lease.
                progress.last_contact = now;
            }
        }
        self.advance_commit_index();
        index
    }

    /// Commits and applies the log entries that a majority of the servers has stored. Shuts Raft down if one of those
    /// entries removes this server from the configuration.
    fn advance_commit_index(&mut self) {
        let servers = self.servers();
        let mut match_indexes: Vec<u64> = servers.iter().map(|server| self.match_index_of(&server.id)).collect();
        match_indexes.sort_unstable_by(|a, b| b.cmp(a));
        let Some(majority_index) = match_indexes.get(servers.len() / 2).copied() else { return };
        // Raft only commits entries of the current term by counting replicas. Earlier entries are committed with them.
        if majority_index > self.commit_index && self.storage.term_at(majority_index) == self.storage.term {
            self.commit_index = majority_index;
        }
        self.apply_committed_entries();
        let is_configuration_committed = self.storage.configuration_index() <= self.commit_index;
        if is_configuration_committed && !servers.iter().any(|server| server.id == self.id) {
            self.shut_down();
        }
    }

    fn match_index_of(&self, id: &str) -> u64 {
        if id == self.id {
            return self.storage.last_index();
        }
        self.progress.get(id).map_or(0, |progress| progress.match_index)
    }

    /// Applies committed entries, but no faster than real dkron. Raft does not wait for that: a server with a backlog
    /// votes, and can become the leader.
    pub fn apply_committed_entries(&mut self) {
        let now = Instant::now();
        self.applying_until = self.applying_until.max(now.checked_sub(MAX_APPLY_BURST).unwrap_or(now));
        while self.applied_index < self.commit_index.min(self.storage.last_index()) && self.applying_until <= now {
            self.applied_index += 1;
            if let Some(Entry { payload: Payload::Command(command), .. }) = self.storage.entry(self.applied_index) {
                self.applying_until += self.store.cost(command);
                self.store.apply(command);
            }
        }
    }

    /// Whether the leader has entries that it still has to send to the follower.
    pub fn has_entries_for(&self, follower_id: &str) -> bool {
        self.progress.get(follower_id).is_some_and(|progress| progress.next_index <= self.storage.last_index())
    }

    /// Builds the next request for a follower. It has no entries if the follower is up to date.
    pub fn build_append_request(&self, follower_id: &str, leader_address: String) -> AppendRequest {
        let next_index = self.progress.get(follower_id).map_or(1, |progress| progress.next_index).max(1);
        AppendRequest {
            term: self.storage.term,
            leader_id: self.id.clone(),
            leader_address,
            prev_log_index: next_index - 1,
            prev_log_term: self.storage.term_at(next_index - 1),
            entries: self.storage.entries_from(next_index, MAX_ENTRIES_PER_REQUEST),
            leader_commit: self.commit_index,
        }
    }

    pub fn handle_append_response(
        &mut self,
        follower_id: &str,
        request: &AppendRequest,
        response: &AppendResponse,
        now: Instant,
    ) {
        if response.term > self.storage.term {
            self.leader = None;
            self.become_follower(response.term, now);
        }
        if !self.is_leader_in(request.term) {
            return;
        }
        let Some(progress) = self.progress.get_mut(follower_id) else { return };
        progress.last_contact = now;
        if response.success {
            progress.match_index = progress.match_index.max(request.last_index());
            progress.next_index = progress.match_index + 1;
        } else {
            // The follower rejected the request because its log differs from the leader's. Retry from one entry
            // earlier, or from the end of the follower's log if that is earlier still.
            progress.next_index = progress.next_index.saturating_sub(1).min(response.last_log_index + 1).max(1);
        }
        self.advance_commit_index();
    }

    pub fn handle_append_request(&mut self, request: &AppendRequest, now: Instant) -> AppendResponse {
        let rejection = |core: &Self| AppendResponse {
            term: core.storage.term,
            success: false,
            last_log_index: core.storage.last_index(),
        };
        if request.term < self.storage.term {
            return rejection(self);
        }
        if request.term > self.storage.term || self.role != Role::Follower {
            self.become_follower(request.term, now);
        }
        self.leader = Some(Server { id: request.leader_id.clone(), address: request.leader_address.clone() });
        self.election_timer_start = now;
        let prev_term_matches =
            request.prev_log_index == 0 || self.storage.term_at(request.prev_log_index) == request.prev_log_term;
        if !prev_term_matches || request.prev_log_index > self.storage.last_index() {
            return rejection(self);
        }
        for (index, entry) in (request.prev_log_index + 1..).zip(&request.entries) {
            if self.storage.term_at(index) != entry.term {
                self.storage.put_entry(index, entry.clone());
            }
        }
        self.commit_index = self.commit_index.max(request.leader_commit.min(request.last_index()));
        self.apply_committed_entries();
        AppendResponse { term: self.storage.term, success: true, last_log_index: self.storage.last_index() }
    }

    pub fn handle_vote_request(&mut self, request: &VoteRequest, now: Instant) -> VoteResponse {
        let rejection = |core: &Self| VoteResponse { term: core.storage.term, granted: false };
        // A candidate that is not in this server's Raft configuration gets no vote. A server whose configuration is
        // empty skips that check.
        let is_non_member = !self.servers().is_empty() && !self.is_voter(&request.candidate_id);
        let has_other_leader = self.leader.as_ref().is_some_and(|leader| leader.id != request.candidate_id);
        let is_transfer = request.kind == ElectionKind::LeadershipTransfer;
        if is_non_member || (has_other_leader && !is_transfer) || request.term < self.storage.term {
            return rejection(self);
        }
        let last_index = self.storage.last_index();
        let is_candidate_behind =
            (request.last_log_term, request.last_log_index) < (self.storage.term_at(last_index), last_index);
        if request.is_pre_vote() {
            return VoteResponse { term: self.storage.term, granted: !is_candidate_behind };
        }
        if request.term > self.storage.term {
            self.leader = None;
            self.become_follower(request.term, now);
        }
        let has_voted_for_other = self.storage.voted_for.as_ref().is_some_and(|id| *id != request.candidate_id);
        if has_voted_for_other || is_candidate_behind {
            return rejection(self);
        }
        self.storage.set_term(request.term, Some(request.candidate_id.clone()));
        self.election_timer_start = now;
        VoteResponse { term: request.term, granted: true }
    }

    /// Counts another server's vote. If that wins a pre-vote, returns the vote request for the real election.
    pub fn handle_vote_response(
        &mut self,
        voter_id: &str,
        request: &VoteRequest,
        response: &VoteResponse,
        now: Instant,
    ) -> Option<VoteRequest> {
        if self.role != Role::Candidate {
            return None;
        }
        let is_granted_pre_vote = request.is_pre_vote() && response.granted;
        if response.term > self.storage.term && !is_granted_pre_vote {
            self.become_follower(response.term, now);
            return None;
        }
        let election = self.election.as_mut()?;
        let is_for_current_election = election.term == request.term && election.is_pre_vote == request.is_pre_vote();
        if !response.granted || !is_for_current_election {
            return None;
        }
        election.votes.insert(voter_id.to_owned());
        self.count_votes(now)
    }
}
