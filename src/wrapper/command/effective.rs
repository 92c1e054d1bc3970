//! What dkron will make of everything that was said to it, as far as this program needs it.

use std::net::IpAddr;
use std::path::PathBuf;

use crate::common::names::port;

use super::said::Said;
use crate::common::dkron_args::{Word, flag, truth};

/// Where dkron keeps its state if nobody says so; relative to the working directory, which is dkron's too.
const DATA_DIR: &str = "dkron.data";

/// The settings of dkron that matter here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effective {
    /// Whether it is a server; `None` if that cannot be known.
    pub server: Option<bool>,
    /// Name of the member and of the raft server; `None` if it cannot be known.
    pub node: Option<String>,
    /// Where raft keeps its state; `None` if it cannot be known.
    pub data_dir: Option<PathBuf>,
    /// Port of gRPC and raft.
    pub rpc_port: u16,
    /// Port of the HTTP API; `None` if nobody says one, or one that cannot be known.
    pub http_port: Option<u16>,
}

impl Effective {
    /// Puts everything together; `hostname` is what the machine calls itself.
    pub fn read(said: &Said<'_>, hostname: Option<&str>) -> Self {
        // `None` where it cannot be known.
        let value = |name: &str, otherwise| match said.value(name) {
            Word::Absent => otherwise,
            Word::Is(value) => Some(value),
            Word::Unreadable => None,
        };
        Self {
            server: match said.switch(flag::SERVER) {
                Word::Absent => Some(false),
                Word::Is(value) => Some(truth(value) == Some(true)),
                Word::Unreadable => None,
            },
            node: value(flag::NODE_NAME, hostname).map(str::to_owned),
            data_dir: value(flag::DATA_DIR, Some(DATA_DIR)).map(PathBuf::from),
            rpc_port: value(flag::RPC_PORT, None).and_then(|port| port.parse().ok()).unwrap_or(port::DKRON_RPC),
            http_port: value(flag::HTTP_ADDR, None).and_then(address_port),
        }
    }
}

/// The port at the end of an address, which may be a template: `{{ GetPrivateIP }}:8946`.
pub fn address_port(address: &str) -> Option<u16> {
    // An IPv6 address without brackets has no port.
    if address.parse::<IpAddr>().is_ok() {
        return None;
    }
    address.rsplit_once(':')?.1.parse().ok().filter(|port| *port > 0)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::common::dkron_args::Environment;
    use crate::wrapper::command::form::Form;
    use crate::wrapper::config::{Value, Values};

    fn effective(command: &[&str], variables: &[(&str, &str)], config: &Values) -> Effective {
        let words: Vec<OsString> = command.iter().map(OsString::from).collect();
        let environment = Environment::of(variables.iter().map(|(k, v)| (k.into(), v.into())));
        let form = Form::of(&words, &environment);
        Effective::read(&Said { form: &form, environment: &environment, config }, Some("host"))
    }

    fn file(keys: &[(&str, &str)]) -> Values {
        Values::of(keys.iter().map(|(k, v)| ((*k).to_owned(), Value::Scalar((*v).to_owned()))).collect(), true)
    }

    #[test]
    fn nothing_said_leaves_dkrons_defaults() {
        let expected = Effective {
            server: Some(false),
            node: Some("host".into()),
            data_dir: Some("dkron.data".into()),
            rpc_port: 6868,
            http_port: None,
        };
        assert_eq!(effective(&["dkron", "agent"], &[], &Values::default()), expected);
    }

    #[test]
    fn flags_go_before_variables_and_variables_before_the_file() {
        let keys = ["server", "node-name", "data-dir", "rpc-port", "http-addr"];
        let of_file = ["true", "f", "/f", "1", ":11"];
        let file = file(&keys.iter().copied().zip(of_file).collect::<Vec<_>>());
        let facts = |e: &Effective| {
            let data_dir = e.data_dir.as_ref().and_then(|path| path.to_str()).map(str::to_owned);
            (e.server, e.node.clone(), data_dir, e.rpc_port, e.http_port)
        };
        let told = |name: &str, path: &str, rpc, http| {
            (Some(true), Some(name.to_owned()), Some(path.to_owned()), rpc, Some(http))
        };
        let from_file = effective(&["dkron", "agent"], &[], &file);
        assert_eq!(facts(&from_file), told("f", "/f", 1, 11));

        let variables =
            [("DKRON_NODE_NAME", "v"), ("DKRON_DATA_DIR", "/v"), ("DKRON_RPC_PORT", "2"), ("DKRON_HTTP_ADDR", ":12")];
        let from_variables = effective(&["dkron", "agent"], &variables, &file);
        assert_eq!(facts(&from_variables), told("v", "/v", 2, 12));

        let flags = "dkron --node-name=w agent --data-dir /w --rpc-port=3 --http-addr 127.0.0.1:13";
        let from_flags = effective(&flags.split_whitespace().collect::<Vec<_>>(), &variables, &file);
        assert_eq!(facts(&from_flags), told("w", "/w", 3, 13));
    }

    #[test]
    fn what_cannot_be_known_is_not_guessed() {
        let script = ["sh", "-c", "dkron agent --server=$A --node-name=$B --data-dir=$C --rpc-port=$D"];
        let read = effective(&script, &[("DKRON_NODE_NAME", "v")], &file(&[("server", "true")]));
        assert_eq!((read.server, read.node, read.data_dir, read.rpc_port), (None, None, None, 6868));

        let unread = effective(&["dkron", "agent", "--node-name=a"], &[("DKRON_SERVER", "1")], &Values::unread());
        assert_eq!((unread.server, unread.node.as_deref(), unread.data_dir), (Some(true), Some("a"), None));
    }

    #[test]
    fn the_port_of_an_address_is_found() {
        let table = [
            (":8080", Some(8080)),
            ("0.0.0.0:9", Some(9)),
            ("[::1]:9", Some(9)),
            ("{{ GetPrivateIP }}:9", Some(9)),
            ("::1", None),
            ("10.0.0.1", None),
            ("", None),
            (":0", None),
        ];
        for (address, port) in table {
            assert_eq!(address_port(address), port, "{address}");
        }
    }
}
