//! dkron itself is upgraded, one server after another. Its own tool does not reach from 4.0.8 to later versions, nor back.

use anyhow::Result;

use crate::cluster::{Cluster, Dkron, Plan, pause};
use crate::figures::{Row, Times};

use super::{form, seconds};

pub fn one_after_another() -> Result<()> {
    let releases = Dkron::releases()?;
    let Some((first, later)) = releases.split_first() else {
        let row = Row::new("dkron is upgraded", &Dkron::main()?, 1, "a ready server after each restart");
        return row.shows("not tried:", "DKRON_BINS names no releases").finish();
    };
    let (mut ready, mut leaderless) = (Times::default(), Times::default());
    Cluster::with(Plan::of(first, 3), "versions", |cluster| {
        let all = form(cluster, 3)?;
        for next in later {
            cluster.upgrade(next)?;
            let from = cluster.now();
            // As a StatefulSet does it: the highest first, whoever leads.
            for one in all.iter().rev() {
                cluster.restart(*one)?;
                ready.push(cluster.ready(*one, seconds(120))?);
            }
            pause(seconds(3))?;
            leaderless.push(cluster.story_since(from).longest_gap());
        }
        Ok(())
    })?;
    let names: Vec<String> = releases.iter().map(ToString::to_string).collect();
    Row::new(&format!("dkron is upgraded: {}", names.join(", ")), first, 1, "ready <= 20 s; leaderless <= 3 s")
        .shows("ready after each restart", &ready)
        .shows("leaderless", &leaderless)
        .at_most(ready.longest(), seconds(20), "a return")
        .at_most(leaderless.longest(), seconds(3), "a time without a leader")
        .finish()
}
