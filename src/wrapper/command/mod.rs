//! dkron's command: what was said in it and around it, and the words and variables that dkron gets instead. Pure.
//!
//! | module | what it is |
//! | --- | --- |
//! | `form` | can the flags be reached, or does a shell stand between? |
//! | `settings` | what the webhook wrote for this program |
//! | `peers` | names of the servers |
//! | `said` | flags, variables and file in dkron's own order |
//! | `effective` | what dkron will make of them |
//! | `version` | which dkron this is |
//! | `address_tag` | by which others call the member from its first moment |
//! | `launch` | from a decision to words and variables |

mod address_tag;
mod bind_address;
mod effective;
mod form;
mod launch;
mod peers;
mod said;
mod settings;
mod version;

pub use effective::Effective;
pub use form::{Form, Reach};
pub use launch::{LAUNCH, Prepared};
pub use peers::{absolute, cluster_domain, joined_hosts, peer_names};
pub use said::Said;
pub use settings::{SaidRole, Settings};
pub use version::generation;
