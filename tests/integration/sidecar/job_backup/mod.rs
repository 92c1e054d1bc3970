//! The sidecar backs up dkron's jobs to a Secret, and restores them into a new cluster.

// Helpers.
mod fixture;

// Tests.
mod access;
mod backup;
mod earlier_runs;
mod heartbeat;
mod held;
mod last_backup;
mod names;
mod orphaned;
mod restore;
