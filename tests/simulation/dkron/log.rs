//! A model of the Raft log and of the disk that stores it.
//!
//! Two Raft logs that share an entry with the same term and index also share all earlier entries. The model therefore
//! keeps only a log's cluster, its last entry and its latest configuration.

use std::collections::BTreeMap;

use dkron_ha::wrapper::server::Marker;

use crate::names::{Ip, MAX_REPLICAS, Mask, bit, slots_in};

/// A Raft configuration. dkron never adds non-voters, so every server in it is a voter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Voters {
    /// The ordinals of the voters.
    pub mask: Mask,
    /// The voters' addresses, indexed by ordinal.
    pub ips: [Ip; MAX_REPLICAS],
}

impl Voters {
    pub fn count(&self) -> u32 {
        self.mask.count_ones()
    }

    /// Returns the number of votes that form a majority.
    pub fn quorum(&self) -> u32 {
        self.count() / 2 + 1
    }

    pub fn contains(&self, ordinal: usize) -> bool {
        self.mask & bit(ordinal) != 0
    }

    /// Adds a voter, or changes its address.
    #[must_use]
    pub fn with(mut self, ordinal: usize, ip: Ip) -> Self {
        self.mask |= bit(ordinal);
        self.ips[ordinal] = ip;
        self
    }

    #[must_use]
    pub fn without(mut self, ordinal: usize) -> Self {
        self.mask &= !bit(ordinal);
        self
    }

    pub fn ordinals(&self) -> impl Iterator<Item = usize> + use<> {
        slots_in(self.mask)
    }
}

/// Identifies a log entry. The order is the one that Raft uses to decide which log is newer: by term, then by index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    pub term: u32,
    pub index: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Log {
    /// The number of the cluster that this log belongs to, counted from 1. Zero for an empty log.
    pub cluster: u32,
    /// The term of the last entry.
    pub term: u32,
    /// The index of the last entry.
    pub index: u32,
    /// The latest configuration in the log, which may not be committed yet.
    pub voters: Voters,
    /// The entry that holds `voters`. A leader does not send it to a follower that already has it.
    pub configured_by: EntryId,
}

impl Log {
    pub fn last_entry(&self) -> EntryId {
        EntryId { term: self.term, index: self.index }
    }

    pub fn is_empty(&self) -> bool {
        self.cluster == 0
    }

    /// Whether the server with this log considers a vote request from the server with the ordinal `candidate`.
    ///
    /// A server with an empty log considers every candidate. Any other server only considers candidates that belong to
    /// the same Raft cluster and are in its own Raft configuration.
    pub fn accepts_candidate(&self, candidate: usize, candidate_log: &Self) -> bool {
        self.is_empty() || (self.cluster == candidate_log.cluster && self.voters.contains(candidate))
    }
}

/// The contents of a server's data directory.
#[derive(Clone, Debug, Default)]
pub struct Volume {
    /// The file `raft.db` exists, because dkron has run on this disk. The log may still be empty.
    pub has_raft_db: bool,
    pub log: Log,
    /// The last entry in the snapshot that a `peers.json` has made. dkron takes it as applied at every start.
    pub snapshot: Option<EntryId>,
    /// The wrapper's marker file, `dkron-ha.json`. It records which cluster the Raft state belongs to, and the last
    /// known Raft configuration.
    pub marker: Option<Marker>,
}

/// The true state of one bootstrapped Raft cluster, against which the invariants are checked.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The StatefulSet whose server bootstrapped the cluster.
    pub set: usize,
    /// The last committed entry.
    pub committed: EntryId,
    /// For each term, the entry with which its leader's log ended at the election.
    pub elected_after: BTreeMap<u32, EntryId>,
    pub initial_voters: Voters,
    /// The last committed configuration.
    pub committed_voters: Voters,
    pub has_had_leader: bool,
    /// Whether the cluster has lost more disks than Raft tolerates. If so, it does not count as an invariant violation
    /// when committed entries are lost or a new cluster is bootstrapped.
    pub is_lost: bool,
}

impl Cluster {
    /// Whether `entry` is committed. An entry with a lower term or index need not be: a later leader may have replaced it.
    pub fn has_committed(&self, entry: EntryId) -> bool {
        let mut last_of_term = self.committed;
        while last_of_term.term > entry.term {
            last_of_term = self.elected_after.get(&last_of_term.term).copied().unwrap_or_default();
        }
        last_of_term.term == entry.term && last_of_term.index >= entry.index
    }
}
