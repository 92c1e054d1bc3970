//! The escalation for a server that is *cut off*: its peers do not see it in Serf, or have a leader that it does not
//! follow.
//!
//! The first attempt restarts dkron. Later ones also have the leader remove the server from Raft, so that the leader
//! forgets its address and adds it again. Neither helps if the network is cut or a setting differs, which the wrapper
//! cannot tell, so the attempts become rarer.

use super::action::Action;
use super::cluster_view::{ClusterView, Peer};
use super::reason::RestartCause;
use super::{StateMachine, times};
use crate::common::moment::Moment;
use crate::common::protocol::state::{Phase, contains_server};

/// The restarts with which the wrapper has tried to fix faults.
#[derive(Debug, Default)]
pub struct Restarts {
    /// When the latest one began, whatever its cause.
    last: Option<Moment>,
    /// How often dkron was restarted for being cut off, since it last took part in the cluster.
    pub rejoin_attempts: u32,
}

impl Restarts {
    pub fn record(&mut self, cause: RestartCause, now: Moment) {
        self.last = Some(now);
        self.rejoin_attempts += u32::from(cause.is_cut_off());
    }

    /// Whether enough time has passed since the latest restart for another one with this cause.
    pub fn allows(&self, cause: RestartCause, now: Moment) -> bool {
        let interval = match (cause, self.rejoin_attempts) {
            // Serf has accepted the new dkron process, so there is no name to wait for.
            (RestartCause::NotFollowing, 1) => times::STILL_NOT_FOLLOWING_TIMEOUT,
            (cause, attempts @ 3..) if cause.is_cut_off() => {
                let factor = 2_u32.saturating_pow(attempts - 2);
                times::MIN_RESTART_INTERVAL.saturating_mul(factor).min(times::MAX_RESTART_INTERVAL)
            }
            _ => times::MIN_RESTART_INTERVAL,
        };
        self.last.is_none_or(|last| now.since(last) >= interval)
    }
}

impl StateMachine {
    /// Joins a peer that started at the same moment as this server, so that neither had the other in `--join`. That saves
    /// the wait for a restart. It is tried once, and only if nothing would have kept this server from joining at its start.
    pub(super) fn join_missed_peer(&mut self) {
        let view = &self.view;
        self.dkron.has_started_alone &= !view.is_seen_by_any_peer();
        if self.dkron.has_started_alone
            && view.foreign_raft_state().is_none()
            && view.name_conflict().is_none()
            && view.address_conflict().is_none()
            && !view.is_missing_from_peer_raft()
            && let Some(ip) = view.serving_peers().filter(|peer| peer.has_raft_state()).find_map(Peer::ip)
        {
            self.dkron.has_started_alone = false;
            self.actions.push(Action::Introduce(ip));
        }
    }
}

impl ClusterView {
    /// Whether a peer's Raft configuration does not list this server, which then has an older log than the others.
    pub fn is_missing_from_peer_raft(&self) -> bool {
        self.peers().filter_map(Peer::raft_configuration).any(|servers| !contains_server(servers, &self.local.node))
    }

    /// How this server is cut off, if it is.
    pub fn cut_off(&self) -> Option<RestartCause> {
        if self.is_unseen() {
            return Some(RestartCause::UnseenByPeers);
        }
        (!self.local_knows_leader() && self.is_spare_voter()).then_some(RestartCause::NotFollowing)
    }

    /// Whether the leader lists this server as a voter, and has a quorum without it. A restart or a removal then costs
    /// nothing. A server that is not listed needs neither, because the leader adds it at its next reconcile.
    pub fn is_spare_voter(&self) -> bool {
        let configuration = self.leader_configuration();
        // A peer that delays its shutdown may be waiting for this very server to follow the leader.
        let stays = |peer: &Peer| !self.is_stopping(peer) || peer.phase() == Some(Phase::Holding);
        configuration.is_some_and(|servers| contains_server(servers, &self.local.node)) && self.has_quorum_among(stays)
    }
}
