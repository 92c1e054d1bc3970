//! Attributes the CPU time of a server's pod to the programs in it.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::servers::{Server, Servers};

use super::counters::{container_time, process_time, process_tree_time};

/// The CPU use of one server, in millicores. The total is measured on its own, and is not the sum of the parts.
#[derive(Clone, Copy)]
pub struct Usage {
    /// The dkron container and the sidecar.
    pub total: f64,
    /// dkron and its plugins.
    pub dkron: f64,
    pub wrapper: f64,
    /// The short-lived processes that the wrapper starts, such as `dkron raft list-peers`.
    pub spawned: f64,
    pub sidecar: f64,
}

impl Usage {
    /// The part of the total that belongs to none of the programs. It is only a rounding error, unless something else
    /// runs in the dkron container.
    pub fn unattributed(&self) -> f64 {
        self.total - self.dkron - self.wrapper - self.spawned - self.sidecar
    }
}

/// Measures one server from the moment that it is created.
pub struct Meter {
    processes: Processes,
    start: Reading,
}

impl Meter {
    pub fn start(servers: &Servers<'_>, server: &Server) -> Result<Self> {
        let find_if_injected =
            |command| server.is_injected().then(|| servers.find_process(&server.name, command)).transpose();
        let processes = Processes {
            dkron: servers.find_dkron_process(server)?,
            wrapper: find_if_injected("ha-init\0run")?,
            sidecar: find_if_injected("ha-sidecar\0label")?,
        };
        Ok(Self { start: processes.read()?, processes })
    }

    /// Returns the mean use so far. Fails if one of the server's processes has exited.
    pub fn usage(&self) -> Result<Usage> {
        let end = self.processes.read()?;
        let period = end.taken_at - self.start.taken_at;
        let millicores = |counter: fn(&Reading) -> Duration| {
            1000.0 * counter(&end).saturating_sub(counter(&self.start)).div_duration_f64(period)
        };
        Ok(Usage {
            total: millicores(|reading| reading.dkron_container + reading.sidecar_container),
            dkron: millicores(|reading| reading.dkron),
            wrapper: millicores(|reading| reading.wrapper),
            spawned: millicores(|reading| reading.spawned),
            sidecar: millicores(|reading| reading.sidecar_container),
        })
    }
}

/// The PIDs of a server's processes. An uninjected server has only dkron.
struct Processes {
    dkron: String,
    wrapper: Option<String>,
    sidecar: Option<String>,
}

/// The CPU times of a server since it started.
struct Reading {
    taken_at: Instant,
    dkron_container: Duration,
    sidecar_container: Duration,
    dkron: Duration,
    wrapper: Duration,
    spawned: Duration,
}

impl Processes {
    fn read(&self) -> Result<Reading> {
        let wrapper = self.wrapper.as_deref().map(process_time).transpose()?.unwrap_or_default();
        Ok(Reading {
            taken_at: Instant::now(),
            dkron_container: container_time(&self.dkron)?,
            sidecar_container: self.sidecar.as_deref().map(container_time).transpose()?.unwrap_or_default(),
            dkron: process_tree_time(&self.dkron)?,
            wrapper: wrapper.own,
            spawned: wrapper.exited_children,
        })
    }
}
