//! Counts the rotations of leaf certificates and CAs by their cause.

use std::ops::AddAssign;

/// Why a replica switched to a new leaf certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeafChange {
    /// The replica has never been ready, so this is its initial certificate, which does not count as a rotation.
    Initial,
    /// Two thirds of the old certificate's lifetime have passed.
    RenewalDue,
    /// A different CA now signs the serving certificates.
    NewCa,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Leaf certificates that were replaced because they were due for renewal.
    pub renewed_leaves: usize,
    /// Leaf certificates that were replaced because the CA changed.
    pub reissued_leaves: usize,
    /// CAs that were replaced because they were due for renewal.
    pub renewed_cas: usize,
    /// CAs that were replaced because the test deleted or damaged the Secret.
    pub forced_cas: usize,
    pub handshakes: usize,
}

impl Counts {
    /// Whether the simulation has reached its targets: `leaves` rotations of leaf certificates, and a tenth as many
    /// rotations of CAs. At least half of each target must be renewals that were due, and at least a quarter of the CA
    /// target must be rotations that a deleted or damaged Secret forced.
    pub fn has_reached(&self, leaves: usize) -> bool {
        self.renewed_leaves + self.reissued_leaves >= leaves
            && self.renewed_leaves >= leaves / 2
            && self.ca_rotations() >= leaves / 10
            && self.renewed_cas >= leaves / 20
            && self.forced_cas >= leaves / 40
    }

    pub fn ca_rotations(&self) -> usize {
        self.renewed_cas + self.forced_cas
    }

    pub fn record_leaf_change(&mut self, change: LeafChange) {
        match change {
            LeafChange::Initial => {}
            LeafChange::RenewalDue => self.renewed_leaves += 1,
            LeafChange::NewCa => self.reissued_leaves += 1,
        }
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.renewed_leaves += other.renewed_leaves;
        self.reissued_leaves += other.reissued_leaves;
        self.renewed_cas += other.renewed_cas;
        self.forced_cas += other.forced_cas;
        self.handshakes += other.handshakes;
    }
}
