//! Selects a part of the scenarios, so that several processes can run the suite at once, each with its own control plane.

use anyhow::{Context, Result};

/// A value such as `2/3` selects every third scenario, starting with the second.
const VARIABLE: &str = "DKRON_HA_SHARD";

pub struct Shard {
    pub number: usize,
    count: usize,
}

impl Shard {
    pub fn from_environment() -> Result<Self> {
        let Ok(text) = std::env::var(VARIABLE) else { return Ok(Self { number: 1, count: 1 }) };
        let parse =
            |(number, count): (&str, &str)| Some(Self { number: number.parse().ok()?, count: count.parse().ok()? });
        let shard = text.split_once('/').and_then(parse).filter(|shard| (1..=shard.count).contains(&shard.number));
        shard.with_context(|| format!("{VARIABLE} must look like 1/2, but is {text:?}"))
    }

    pub fn select<T>(&self, scenarios: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
        scenarios.skip(self.number - 1).step_by(self.count)
    }
}
