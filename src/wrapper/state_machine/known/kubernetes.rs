//! What Kubernetes says: who is wanted, who is there, and where. A server's own word, and what gossip shows later, count for more.

use std::net::IpAddr;
use std::time::Duration;

use super::{Known, Peer, ordinal};
use crate::common::moment::Moment;
use crate::common::protocol::desired::{Desired, address_of};
use crate::common::protocol::state::{Name, Phase, Status};
use crate::wrapper::state_machine::times;

impl Known {
    /// Kubernetes has said at `written` what it wants. Whom nobody wants any more, and whose pod is gone, is forgotten.
    pub fn want(&mut self, desired: Desired, written: Moment) {
        if self.desired.as_ref().is_some_and(|(_, before)| *before > written) {
            return;
        }
        self.heard_since.get_or_insert(self.now.at);
        let base = self.me.pod.rsplit_once('-').map(|(base, _)| base.to_owned());
        let wanted = desired.wanted().filter_map(|ordinal| Some(format!("{}-{ordinal}", base.as_ref()?).into()));
        let there: Vec<Name> = desired.pods.iter().map(|pod| pod.name.clone()).chain(wanted).collect();
        self.peers.retain(|pod, _| there.contains(pod));
        for pod in &there {
            self.meet(pod);
        }
        let owner = &mut self.marker.owner;
        if owner.set_uid.as_ref() != Some(&desired.set_uid) {
            // A set that was deleted and applied again with its volumes is the same cluster.
            let before = owner.set_uid.replace(desired.set_uid.clone());
            owner.former.retain(|uid| *uid != desired.set_uid);
            owner.former.extend(before);
        }
        self.desired = Some((desired, written));
    }

    /// What Kubernetes wants, if that was said a short while ago.
    pub fn desired(&self) -> Option<&Desired> {
        let fresh = |(_, written): &&(Desired, Moment)| self.now.at.since(*written) < times::DESIRED;
        self.desired.as_ref().filter(fresh).map(|(desired, _)| desired)
    }

    /// Kubernetes has said something since then.
    pub fn has_news_since(&self, since: Moment) -> bool {
        self.desired.as_ref().is_some_and(|(_, written)| *written > since)
    }

    /// Kubernetes has said where the others are, and they were looked at since.
    pub fn has_looked_where_told(&self) -> bool {
        let looked = |since: Moment| self.others().all(|peer| peer.asked.is_some_and(|asked| asked >= since));
        self.heard_since.is_some_and(looked)
    }

    /// The address that Kubernetes gives a pod.
    pub fn address(&self, pod: &Name) -> Option<IpAddr> {
        address_of(&self.desired.as_ref()?.0.pods, pod)
    }

    /// Somebody wants this server: by the last word of Kubernetes, or without any, since the set was made with it.
    pub fn is_wanted(&self, pod: &Name) -> bool {
        match &self.desired {
            Some((desired, _)) => ordinal(pod).is_some_and(|ordinal| desired.wanted().contains(&ordinal)),
            None => self.me.peers.iter().any(|name| name.pod == *pod),
        }
    }

    /// Somebody wants this server itself.
    pub fn am_wanted(&self) -> bool {
        self.is_wanted(&self.me.pod)
    }

    /// Nobody wants any server: all go.
    pub fn none_is_wanted(&self) -> bool {
        self.desired().is_some_and(|desired| desired.replicas == 0 || desired.set_deleting)
    }

    /// Nobody wants this server any more, and its pod is gone.
    pub fn is_gone(&self, pod: &Name) -> bool {
        let there = |desired: &Desired| desired.pods.iter().any(|there| there.name == *pod);
        self.desired().is_some_and(|desired| !self.is_wanted(pod) && !there(desired))
    }

    /// What Kubernetes has said since the own dkron began to show this server as it does.
    fn word_on(&self, node: &Name) -> Option<&Desired> {
        let since = self.members.get(node).map(|(_, since)| *since).or(self.serves.begun());
        self.desired().filter(|_| since.is_none_or(|since| self.has_news_since(since)))
    }

    /// It is gone for good, and the own dkron does not show it alive.
    pub fn is_surplus(&self, node: &Name) -> bool {
        let alive = self.members.get(node).is_some_and(|(member, _)| member.status == Status::Alive);
        !alive && self.word_on(node).is_some() && self.is_gone(node)
    }

    /// This server goes, or is gone, by its own word; where it says nothing, by what Kubernetes has said since, or by its last
    /// word.
    pub fn goes(&self, peer: &Peer) -> bool {
        let pod = &peer.name.pod;
        let told = |desired: &Desired| {
            let deleted = desired.pods.iter().any(|there| there.name == *pod && there.deleting);
            deleted || !self.is_wanted(pod) && peer.dkron().is_none()
        };
        peer.phase().map_or_else(|| self.word_on(pod).map_or(peer.said_goodbye, told), Phase::stops)
    }

    /// The set makes one pod after another, and a wanted one behind this one is not there yet.
    pub fn is_waited_for(&self) -> bool {
        let Some(desired) = self.desired().filter(|desired| desired.ordered_ready && !desired.set_deleting) else {
            return false;
        };
        let Some(own) = ordinal(&self.me.pod) else { return false };
        let is_there = |wanted| desired.pods.iter().any(|pod| ordinal(&pod.name) == Some(wanted));
        desired.wanted().any(|wanted| wanted > own && !is_there(wanted))
    }

    /// How long a stopping server may wait for quorum or for runs. The rest of the grace period is for leaving.
    pub fn wait_limit(&self) -> Duration {
        self.grace().saturating_sub(times::FAREWELL).max(self.grace() / 2)
    }

    /// Time between TERM and KILL.
    pub fn grace(&self) -> Duration {
        let told = self.desired().and_then(|desired| desired.grace_seconds);
        told.map_or(self.me.grace, Duration::from_secs)
    }
}
