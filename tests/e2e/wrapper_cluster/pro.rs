//! A dkron Pro: another dkron, real or not, behind its own [end](crate::fake_dkron_pro) of the HTTP API. It takes the flags that Pro has beside
//! those of dkron.

use std::env::current_exe;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::{CommandExt as _, parent_id};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::thread::{sleep, spawn};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::fake_dkron_pro::End;

/// The other dkron, in the image of this one.
const DKRON: &str = "/usr/lib/dkron/dkron";

/// First argument of the process that serves.
const END: &str = "end-of-pro";

/// Where people ask, and where dkron answers.
const PORTS: (u16, u16) = (8080, 18080);

/// Whether there is another dkron to put in front of.
pub fn is_one() -> bool {
    Path::new(DKRON).exists() && current_exe().is_ok_and(|own| own != Path::new(DKRON))
}

#[allow(
    clippy::zombie_processes,
    reason = "dkron takes the place of this process, and its end of the API goes with it"
)]
pub fn main(mut words: Vec<String>) -> ExitCode {
    if let [first, name, password] = &words[..]
        && first == END
    {
        return serve(name, password);
    }
    if words.first().is_some_and(|word| word == "agent") {
        let [name, password] = ["--username=", "--password="].map(|flag| take(&mut words, flag));
        words.push(format!("--http-addr=127.0.0.1:{}", PORTS.1));
        let own = current_exe().expect("a program");
        // Called as this one is.
        Command::new(own).args([END, &name, &password]).spawn().expect("its end of the API");
    }
    // Pro always has TLS on Raft. Only the fake dkron can imitate that; a real one ignores the variable.
    eprintln!("{}", Command::new(DKRON).args(words).env("DKRON_STANDIN_RAFT_TLS", "1").exec());
    ExitCode::FAILURE
}

/// The value of a flag that dkron itself does not know.
fn take(words: &mut Vec<String>, flag: &str) -> String {
    let at = words.iter().position(|word| word.starts_with(flag)).expect(flag);
    words.remove(at)[flag.len()..].to_owned()
}

/// As long as dkron lives.
fn serve(name: &str, password: &str) -> ExitCode {
    let dkron = parent_id();
    spawn(move || {
        while parent_id() == dkron {
            sleep(Duration::from_millis(50));
        }
        std::process::exit(0);
    });
    let end = End::new(true, name, password, SocketAddr::from((Ipv4Addr::LOCALHOST, PORTS.1)));
    Runtime::new().expect("a runtime").block_on(async {
        // The one before may take a moment to notice.
        loop {
            if let Ok(listener) = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORTS.0)).await {
                return end.serve(listener).await;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    ExitCode::SUCCESS
}
