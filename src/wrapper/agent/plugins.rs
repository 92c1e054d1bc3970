//! Notices that one of dkron's plugins has exited. dkron starts each plugin once, so every later run that needs it fails.
//! An agent has no `/health` that would say so.

/// The plugins of a dkron that has finished starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PluginCount {
    pub running: usize,
    /// Whether the container's command exits with dkron, so that running it again starts a new one.
    pub can_restart: bool,
}

/// What is known about dkron's plugins.
#[derive(Debug, Default)]
pub(super) struct Plugins {
    /// Outlasts a restart of dkron, because a plugin can exit again before the new ones have been counted.
    most: usize,
    latest: Option<PluginCount>,
}

impl Plugins {
    pub fn record(&mut self, count: PluginCount) {
        self.most = self.most.max(count.running);
        self.latest = Some(count);
    }

    pub fn forget_count(&mut self) {
        self.latest = None;
    }

    pub fn has_lost_one(&self) -> bool {
        self.latest.is_some_and(|count| count.running < self.most)
    }

    pub fn needs_restart(&self) -> bool {
        self.has_lost_one() && self.latest.is_some_and(|count| count.can_restart)
    }
}
