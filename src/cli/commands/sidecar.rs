//! `dkron-ha label`: runs the sidecar.

use clap::Args;
use tokio::runtime::Builder;

use crate::cli::exit::Exit;
use crate::cli::log::LogFlags;
use crate::pki::install_provider;
use crate::sidecar::{self, SidecarConfig};
use crate::webhook::server::Shutdown;

/// Run the sidecar of a dkron server pod
///
/// Keeps the pod's dkron-ha.io/leader label up to date, publishes Events and backs up the jobs, until SIGTERM or
/// SIGINT. It is configured by the pod's environment variables, and uses the token in the Secret dkron-ha-token.
#[derive(Debug, Args)]
#[command(after_long_help = include_str!("../../../docs/help/label.txt"))]
pub struct Label {
    #[command(flatten)]
    log: LogFlags,
}

impl Label {
    pub fn run(self) -> anyhow::Result<Exit> {
        crate::common::process_name::change(c"ha-sidecar");
        self.log.init()?;
        // Disable transparent huge pages to save memory. Three 2 MiB huge pages, each holding only a few KiB of data,
        // would make up a third of the sidecar's memory. The call has no effect on a kernel without transparent huge
        // pages.
        #[cfg(target_os = "linux")]
        let _ = rustix::thread::disable_transparent_huge_pages(true);
        // With `shareProcessNamespace`, a job that runs as the same user could otherwise read the token through `/proc`.
        #[cfg(target_os = "linux")]
        rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable)?;
        // Install the process-wide rustls crypto provider, because kube's client uses it.
        install_provider();
        Builder::new_current_thread().enable_all().build()?.block_on(async {
            let config = SidecarConfig::in_cluster(|name| std::env::var(name).ok()).await?;
            let mut shutdown = Shutdown::on_signals()?;
            sidecar::run(config, async move { shutdown.drain_requested().await }).await?;
            Ok(Exit::Success)
        })
    }
}
