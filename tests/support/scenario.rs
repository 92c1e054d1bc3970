//! Decides which end-to-end scenarios a run includes, and which of them may run at the same time.
//!
//! Every scenario declares a [`Level`]. `DKRON_HA_LEVEL` names the [`Run`], and `.ci/run` sets it.

use anyhow::{Result, bail, ensure};

use crate::time_limits;

const LEVEL_VARIABLE: &str = "DKRON_HA_LEVEL";
const BATCH_VARIABLE: &str = "DKRON_HA_BATCH";

/// The page that names the scenario behind each of the manual's figures.
const FIGURES_PAGE: &str = include_str!("../../docs/measured.md");

/// The first run that includes a scenario. Every later one does too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Guards every change. It must be quick, and pass with the fake dkron and an unoptimised `dkron-ha`.
    Default,
    /// Must pass before a release.
    Release,
    /// Takes too long for a release, needs an add-on, or exists to measure speed or memory.
    Nightly,
}

/// How much of the machine a scenario needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Shared,
    /// It disrupts or starves other scenarios, or fails if their load causes an election.
    Alone,
}

impl Need {
    /// The batches that a suite runs, in their order. `DKRON_HA_BATCH` selects one of them.
    pub fn from_environment() -> Result<&'static [Self]> {
        Ok(match std::env::var(BATCH_VARIABLE).unwrap_or_default().as_str() {
            "shared" => &[Self::Shared],
            "alone" => &[Self::Alone],
            "" => &[Self::Shared, Self::Alone],
            other => bail!("{BATCH_VARIABLE} must be shared or alone, but is {other:?}"),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Run {
    UpTo(Level),
    /// Only the scenarios whose figures the manual publishes.
    Figures,
    /// Every scenario that matches the suite's filter.
    ByHand,
}

impl Run {
    pub fn from_environment() -> Result<Self> {
        Ok(match std::env::var(LEVEL_VARIABLE).unwrap_or_default().as_str() {
            "default" => Self::UpTo(Level::Default),
            "release" => Self::UpTo(Level::Release),
            "nightly" => Self::UpTo(Level::Nightly),
            "figures" => Self::Figures,
            "" => Self::ByHand,
            other => bail!("{LEVEL_VARIABLE} must be default, release, nightly or figures, but is {other:?}"),
        })
    }

    pub fn includes<Body>(self, scenario: &Scenario<Body>) -> bool {
        match self {
            Self::UpTo(level) => scenario.level <= level,
            Self::Figures => published_names().any(|name| is_named(scenario.name, name)),
            Self::ByHand => true,
        }
    }

    /// Whether something may fail because it was slow, or used too much memory.
    pub fn checks_limits(self) -> bool {
        matches!(self, Self::UpTo(Level::Nightly) | Self::Figures)
    }

    /// The scenarios of this run that have this need, in their order.
    pub fn batch<Body: Copy>(self, scenarios: &[Scenario<Body>], need: Need) -> impl Iterator<Item = Scenario<Body>> {
        let checks_limits = self.checks_limits();
        scenarios
            .iter()
            .copied()
            .filter(move |scenario| self.includes(scenario) && scenario.need(checks_limits) == need)
    }
}

/// The names in backticks that can be those of scenarios, or their beginnings. Commands and values have no `_` or `::`.
pub fn published_names() -> impl Iterator<Item = &'static str> {
    let is_path = |text: &str| text.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '_' | ':'));
    let quoted = FIGURES_PAGE.split('`').skip(1).step_by(2);
    quoted.filter(move |text| is_path(text) && text.contains(['_', ':']))
}

/// The manual may leave out a scenario's outer module.
pub fn is_named(scenario: &str, name: &str) -> bool {
    scenario.starts_with(name) || scenario.contains(&format!("::{name}"))
}

#[derive(Clone, Copy)]
pub struct Scenario<Body> {
    pub name: &'static str,
    body: Body,
    level: Level,
    need: Need,
    is_timed: bool,
}

impl<Body: Copy> Scenario<Body> {
    pub const fn new(level: Level, need: Need, name: &'static str, body: Body) -> Self {
        Self { name, body, level, need, is_timed: false }
    }

    /// Declares that the scenario has a limit on time or memory. A run that checks limits then runs it alone.
    #[must_use]
    pub const fn timed(self) -> Self {
        Self { is_timed: true, ..self }
    }

    pub fn need(&self, checks_limits: bool) -> Need {
        if self.is_timed && checks_limits { Need::Alone } else { self.need }
    }

    /// Passes the scenario's function to `call`. Also fails if it states a limit without being marked for that.
    pub fn run<T>(&self, call: impl FnOnce(Body) -> Result<T>) -> Result<T> {
        let limits_before = time_limits::stated_on_this_thread();
        let result = call(self.body)?;
        let has_limit = time_limits::stated_on_this_thread() > limits_before;
        ensure!(self.is_timed || !has_limit, "{} has a limit, so add `.timed()` to its declaration", self.name);
        Ok(result)
    }
}
