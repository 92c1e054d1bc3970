//! Decides which end-to-end scenarios a run includes, and which of them may run at the same time.
//!
//! Every scenario declares a [`Tier`]. `DKRON_HA_TEST_RUN` names the [`Run`], and `.ci/run` sets it.

use anyhow::{Result, bail, ensure};

use crate::time_limits;

const RUN_VARIABLE: &str = "DKRON_HA_TEST_RUN";
const BATCH_VARIABLE: &str = "DKRON_HA_BATCH";

/// The first run that includes a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// Guards every change. It must be quick, and pass with the fake dkron and an unoptimised `dkron-ha`.
    Default,
    /// Must pass before a release.
    Release,
    /// Takes too long for a release, or needs an add-on.
    Extended,
    /// Exists to measure speed or memory.
    Measurement,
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
    Default,
    Release,
    Extended,
    Measurements,
    All,
}

impl Run {
    /// Without the variable, a suite runs every scenario that matches its filter.
    pub fn from_environment() -> Result<Self> {
        Ok(match std::env::var(RUN_VARIABLE).unwrap_or_default().as_str() {
            "default" => Self::Default,
            "release" => Self::Release,
            "extended" => Self::Extended,
            "measurements" => Self::Measurements,
            "all" | "" => Self::All,
            other => bail!("{RUN_VARIABLE} must be default, release, extended, measurements or all, but is {other:?}"),
        })
    }

    pub fn includes<Body>(self, scenario: &Scenario<Body>) -> bool {
        match self {
            Self::Default => scenario.tier == Tier::Default,
            Self::Release => matches!(scenario.tier, Tier::Default | Tier::Release),
            Self::Extended => scenario.tier == Tier::Extended,
            Self::Measurements => scenario.is_timed,
            Self::All => true,
        }
    }

    /// The scenarios of this run that have this need, in their order.
    pub fn batch<Body: Copy>(self, scenarios: &[Scenario<Body>], need: Need) -> impl Iterator<Item = Scenario<Body>> {
        let checks_limits = time_limits::are_checked();
        scenarios
            .iter()
            .copied()
            .filter(move |scenario| self.includes(scenario) && scenario.need(checks_limits) == need)
    }
}

#[derive(Clone, Copy)]
pub struct Scenario<Body> {
    pub name: &'static str,
    body: Body,
    tier: Tier,
    need: Need,
    is_timed: bool,
}

impl<Body: Copy> Scenario<Body> {
    pub const fn new(tier: Tier, need: Need, name: &'static str, body: Body) -> Self {
        Self { name, body, tier, need, is_timed: matches!(tier, Tier::Measurement) }
    }

    /// Declares that the scenario has a limit on time or memory. The measurements then repeat it to check that limit.
    #[must_use]
    pub const fn timed(self) -> Self {
        Self { is_timed: true, ..self }
    }

    pub fn need(&self, checks_limits: bool) -> Need {
        if self.is_timed && checks_limits { Need::Alone } else { self.need }
    }

    /// Passes the scenario's function to `call`. Also fails if it states a limit that the measurements would never check.
    pub fn run<T>(&self, call: impl FnOnce(Body) -> Result<T>) -> Result<T> {
        let limits_before = time_limits::stated_on_this_thread();
        let result = call(self.body)?;
        let has_limit = time_limits::stated_on_this_thread() > limits_before;
        ensure!(self.is_timed || !has_limit, "{} has a limit, so add `.timed()` to its declaration", self.name);
        Ok(result)
    }
}
