//! `dkron agent`: starts a node's components in the same order as real dkron, and handles signals.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::Duration;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::address::{self, DEFAULT_SERF_PORT};
use super::flags::ParsedArgs;
use super::jobs::plugin::Plugins;
use super::jobs::scheduler::Scheduler;
use super::log::{self, Logger};
use super::node::Node;
use super::raft::storage::Server;
use super::raft::{self, Raft};
use super::serf::{self, Serf};
use super::settings::Settings;
use super::version::MajorVersion;
use super::{events, http, leadership, rpc_server};

/// Runs a node until it receives SIGTERM or SIGINT, and returns the exit code.
///
/// # Errors
/// Returns dkron's error message if the node cannot start.
pub fn run(settings: Settings, args: &ParsedArgs) -> Result<u8, String> {
    settings.log_config_file_error();
    let node = start_node(settings)?;
    let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP]).map_err(|error| error.to_string())?;
    for signal in signals.forever() {
        let signal_name = if signal == SIGINT { "interrupt" } else { "terminated" };
        println!("{}", log::format_line("info", &format!("Caught signal: {signal_name}"), &[]));
        if signal == SIGHUP {
            reload_tags(&node, args);
            continue;
        }
        let leaving_node = Arc::clone(&node);
        thread::spawn(move || {
            if let Err(error) = leaving_node.leave() {
                leaving_node.log.error("unable to stop agent", &[("error", &error)]);
            }
        });
        // Before exiting, wait for the jobs that run on this node. Like real dkron, do not wait until the node has left
        // the cluster.
        while node.running_jobs.load(Ordering::SeqCst) > 0 {
            thread::sleep(Duration::from_secs(1));
        }
        println!("{}", log::format_line("info", "No jobs left. Exiting.", &[]));
        node.plugins.stop();
        return Ok(0);
    }
    Ok(1)
}

/// Like real dkron, reads all settings again, but applies only the tags, and keeps those that dkron sets itself.
fn reload_tags(node: &Node, args: &ParsedArgs) {
    const RESERVED: [&str; 9] =
        ["role", "version", "server", "bootstrap", "expect", "port", "rpc_addr", "dc", "region"];
    let Ok(Settings { mut tags, .. }) = Settings::load(args.clone()) else { return };
    tags.extend(node.serf.local_member().tags.into_iter().filter(|(key, _)| RESERVED.contains(&key.as_str())));
    node.serf.set_tags(tags);
}

fn start_node(mut settings: Settings) -> Result<Arc<Node>, String> {
    let version = MajorVersion::from_environment();
    let log = Logger::new(&settings.node_name, &settings.log_level);
    let plugins = Plugins::start().map_err(|error| error.to_string())?;
    let bind = address::resolve(&settings.bind_addr, DEFAULT_SERF_PORT)?;
    // By default dkron 3 advertises exactly the address that it binds, even a loopback address or another port.
    let advertise = if version == MajorVersion::V3 && settings.advertise_addr.is_empty() && !bind.ip().is_unspecified()
    {
        bind
    } else {
        address::choose_advertise_address(&settings.advertise_addr, &settings.bind_addr)?
    };
    settings.advertise_addr = advertise.to_string();

    log.info("agent: Dkron agent starting", &[]);
    let (event_sender, event_receiver) = channel();
    let serf_config = serf::Config {
        name: settings.node_name.clone(),
        bind,
        advertise,
        tags: initial_tags(&settings, version),
        encrypt_key: settings.encrypt_key.clone(),
        reconnect_timeout: settings.serf_reconnect_timeout,
    };
    let serf = Serf::start(serf_config, event_sender, log.clone())
        .map_err(|error| format!("agent: Can not setup serf, Failed to create memberlist: {error}"))?;
    join_cluster(&settings, &serf, &log);

    let rpc_address = SocketAddr::new(bind.ip(), settings.rpc_port).to_string();
    let rpc_listener = match TcpListener::bind(&rpc_address) {
        Ok(listener) => listener,
        Err(error) => log.fatal(&format!("listen tcp {rpc_address}: bind: {error}"), &[]),
    };
    let node = Arc::new(Node {
        version,
        raft_tls: std::env::var("DKRON_STANDIN_RAFT_TLS").is_ok_and(|value| value == "1"),
        log,
        serf,
        raft: OnceLock::new(),
        server_lookup: Arc::default(),
        known_servers: Mutex::default(),
        scheduler: Scheduler::default(),
        plugins,
        running_jobs: AtomicUsize::new(0),
        active_executions: Mutex::default(),
        store_closed: AtomicBool::new(false),
        settings,
    });
    if node.settings.is_server {
        http::start(&node);
        start_raft(&node, &rpc_address);
    }
    let rpc_node = Arc::clone(&node);
    thread::spawn(move || rpc_server::serve(&rpc_node, &rpc_listener));

    // Other members recognise a server only once it has the `port` tag. Like real dkron, set that tag only now, after
    // the RPC server has started.
    let mut tags = node.serf.local_member().tags;
    tags.insert("rpc_addr".to_owned(), SocketAddr::new(advertise.ip(), node.settings.advertise_rpc_port).to_string());
    tags.insert("port".to_owned(), node.settings.advertise_rpc_port.to_string());
    node.serf.set_tags(tags);
    let event_node = Arc::clone(&node);
    thread::spawn(move || events::run_event_loop(&event_node, &event_receiver));
    Ok(node)
}

/// The Serf tags that a node has when it joins: the user's tags plus dkron's own, except `rpc_addr` and `port`.
fn initial_tags(settings: &Settings, version: MajorVersion) -> BTreeMap<String, String> {
    let mut tags = settings.tags.clone();
    let mut set_tag = |key: &str, value: &str| tags.insert(key.to_owned(), value.to_owned());
    set_tag("role", "dkron");
    set_tag("dc", &settings.datacenter);
    set_tag("region", &settings.region);
    set_tag("version", version.full_version());
    if settings.is_server {
        set_tag("server", "true");
    }
    if settings.bootstrap_expect != 0 {
        set_tag("expect", &settings.bootstrap_expect.to_string());
    }
    tags
}

/// Joins the Serf cluster.
///
/// With `--retry-join`, this blocks the startup until one member answers. Otherwise it tries the `--join` addresses
/// once, and the startup continues even if that fails.
fn join_cluster(settings: &Settings, serf: &Arc<Serf>, log: &Logger) {
    if settings.retry_join.is_empty() {
        log.info(&format!("agent: joining: {:?} replay: true", settings.join), &[]);
        if let Err(error) = serf.join(&settings.join) {
            log.warning("agent: Can not join", &[("error", &error)]);
        }
        return;
    }
    log.info("agent: Joining cluster...", &[("cluster", "LAN")]);
    let mut attempts = 0;
    loop {
        match serf.join(&settings.retry_join) {
            Ok(joined) => {
                log.info(&format!("agent: Join LAN completed. Synced with {joined} initial agents"), &[]);
                return;
            }
            Err(error) => {
                let interval = settings.retry_interval;
                log.warning(&format!("agent: Join LAN failed: {error}, retrying in {interval:?}"), &[]);
            }
        }
        attempts += 1;
        if settings.retry_max > 0 && attempts > settings.retry_max {
            // Hang forever after the last join attempt has failed, as real dkron does. Real dkron blocks because it
            // sends the join error to a Go channel that has no reader yet.
            loop {
                thread::park();
            }
        }
        thread::sleep(settings.retry_interval);
    }
}

/// Starts Raft, the leadership monitor and the scheduler thread. Exits the process if Raft cannot start.
fn start_raft(node: &Arc<Node>, listen_address: &str) {
    let config = raft::Config {
        local: Server { id: node.settings.node_name.clone(), address: listen_address.to_owned() },
        version: node.version,
        timeout_multiplier: node.settings.raft_multiplier,
        data_dir: Path::new(&node.settings.data_dir),
        bootstrap_alone: node.settings.bootstrap_expect == 1,
        server_lookup: Arc::clone(&node.server_lookup),
    };
    if !(1..=10).contains(&config.timeout_multiplier) {
        let error = format!("raft-multiplier cannot be {}. Must be between 1 and 10", config.timeout_multiplier);
        node.log.fatal("agent: Raft layer failed to start", &[("error", &error)]);
    }
    let raft = match Raft::start(config) {
        Ok(raft) => raft,
        Err(error) => node.log.fatal("agent: Raft layer failed to start", &[("error", &error)]),
    };
    let _ = node.raft.set(Arc::clone(&raft));
    let monitor_node = Arc::clone(node);
    let scheduler_node = Arc::clone(node);
    thread::spawn(move || leadership::monitor(&monitor_node, &raft));
    thread::spawn(move || Scheduler::run(&scheduler_node));
}
