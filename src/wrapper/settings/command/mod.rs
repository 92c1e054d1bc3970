//! Works out how the user configured dkron, and builds the arguments and environment that the wrapper starts it with.
//!
//! Does no I/O.
//!
//! | module | purpose |
//! | --- | --- |
//! | `settings` | the wrapper's own settings, which the webhook passes in environment variables |
//! | `dkron_command` | finds dkron in the container's command, and determines how its flags can be changed |
//! | `sources` | looks up a dkron setting in the flags, the environment and the configuration file |
//! | `effective` | the values that dkron uses for the settings that the wrapper depends on |
//! | `launch` | builds the command for a server or an agent |
//! | `bypass` | decides whether a dkron that did not start through the shim can be controlled |
//! | `bind_address` | chooses `--bind-addr` |
//! | `advertised` | predicts the address that dkron advertises |
//! | `address_tag` | sets the `rpc_addr` tag early |
//! | `peers` | the DNS names of the servers |
//! | `version` | parses the output of `dkron version` |

mod address_tag;
mod advertised;
mod bind_address;
mod bypass;
mod dkron_command;
mod effective;
mod launch;
mod peers;
mod settings;
mod sources;
mod version;

pub use address_tag::{TagSetting, rpc_addr_tag};
pub use advertised::Host;
pub use bypass::find_uncontrolled_setting;
pub use dkron_command::{DkronCommand, OverrideMethod};
pub use effective::EffectiveConfig;
pub use launch::{AgentJoin, ChildCommand, ServerStart};
pub use peers::{fully_qualify, parse_cluster_domain, parse_join_hosts, peer_names, service_addresses};
pub use settings::{ConfiguredRole, WrapperSettings};
pub use sources::SettingSources;
pub use version::parse_generation;
