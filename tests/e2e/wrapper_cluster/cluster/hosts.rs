//! Provides the pods' DNS names through one hosts file that all pods share. The file is bind-mounted, so it must be
//! rewritten in place.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::net::IpAddr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};

use super::network::Addresses;

pub struct Hosts {
    path: PathBuf,
    file: File,
    names: Arc<Mutex<BTreeMap<String, Addresses>>>,
    is_hidden: AtomicBool,
}

impl Hosts {
    /// Creates the file with only `localhost` in it.
    pub fn create(path: &Path) -> Result<Self> {
        let file = OpenOptions::new().create(true).write(true).truncate(true).open(path);
        let file = file.with_context(|| format!("creating {}", path.display()))?;
        let hosts = Self { path: path.to_owned(), file, names: Arc::default(), is_hidden: AtomicBool::new(false) };
        hosts.update(|_| ())?;
        Ok(hosts)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a function that lists the pod addresses that are in the hosts file at the time of the call.
    pub fn addresses(&self) -> impl Fn() -> Vec<IpAddr> + use<> {
        let names = Arc::clone(&self.names);
        move || {
            names.lock().unwrap_or_else(PoisonError::into_inner).values().map(|addresses| addresses.gossip).collect()
        }
    }

    pub fn add(&self, name: &str, addresses: Addresses) -> Result<()> {
        self.update(|names| {
            names.insert(name.to_owned(), addresses);
        })
    }

    pub fn remove(&self, name: &str) -> Result<()> {
        self.update(|names| {
            names.remove(name);
        })
    }

    pub fn hide_addresses(&self, is_hidden: bool) -> Result<()> {
        self.update(|_| self.is_hidden.store(is_hidden, Ordering::Relaxed))
    }

    fn update(&self, update: impl FnOnce(&mut BTreeMap<String, Addresses>)) -> Result<()> {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        update(&mut names);
        // List each name both with and without the trailing dot, because clients look up both forms.
        let visible = names.iter().filter(|_| !self.is_hidden.load(Ordering::Relaxed));
        let lines = visible.flat_map(|(name, &Addresses { primary, gossip })| {
            let addresses = [primary].into_iter().chain((gossip != primary).then_some(gossip));
            addresses.map(move |address| format!("{address} {name} {name}.\n"))
        });
        let text = format!("127.0.0.1 localhost\n{}", lines.collect::<String>());
        self.file.write_all_at(text.as_bytes(), 0).context("writing the hosts file")?;
        self.file.set_len(text.len() as u64).context("writing the hosts file")
    }
}
