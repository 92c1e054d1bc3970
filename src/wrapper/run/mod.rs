//! The order of life: what the environment says, signals, and then the life of a server, or of anything else.
//!
//! | module | what it is |
//! | --- | --- |
//! | `situation` | everything that is known before anything is started |
//! | `events` | what the main loop waits for |
//! | `server` | a server: asks the procedure and carries out what it wants |
//! | `requests` | what takes time and is asked of dkron for the procedure |
//! | `other` | an agent, or anything else: ends with its child |

mod events;
mod other;
mod requests;
mod server;
mod situation;

use std::convert::Infallible;
use std::ffi::OsString;
use std::fmt::Display;
use std::sync::mpsc::Sender;

use super::child;
use super::command::LAUNCH;
use super::exit::Exit;
use super::find;
use super::log::warn;
use super::signals;
use super::state_machine::{Launch, Prepare};

use events::{Event, Events};
use situation::Situation;

/// Why this program ends without a child's code.
pub struct Failure {
    exit: Exit,
    message: String,
}

impl Failure {
    /// For `map_err`: the code, and the error's own words.
    fn with<E: Display>(exit: Exit) -> impl FnOnce(E) -> Self {
        move |error| Self { exit, message: error.to_string() }
    }
}

impl From<find::FindError> for Failure {
    fn from(error: find::FindError) -> Self {
        let exit = match error {
            find::FindError::NotExecutable(_) => Exit::NotExecutable,
            find::FindError::NotFound(_) | find::FindError::NoDkron(_) => Exit::NotFound,
        };
        Self { exit, message: error.to_string() }
    }
}

impl From<child::StartError> for Failure {
    fn from(error: child::StartError) -> Self {
        Self { exit: error.exit(), message: error.to_string() }
    }
}

/// Runs the command `words`, or dkron with the arguments `words`, until it ends.
pub fn run(find_dkron: bool, words: Vec<OsString>) -> Exit {
    live(find_dkron, words).unwrap_or_else(|failure| {
        warn(failure.message);
        failure.exit
    })
}

/// Becomes dkron with these words, which a shell has made: `run` had its text start this program in dkron's place.
pub fn become_dkron(words: Vec<OsString>) -> Exit {
    let start = || {
        let situation = Situation::survey(false, words)?;
        let told = std::env::var(LAUNCH).ok().and_then(|told| serde_json::from_str(&told).ok());
        let launch = told.map(|(join, expect)| Launch { join, expect, disk: Prepare::Keep });
        let mut prepared = launch.map_or_else(|| situation.prepared_as_it_is(), |launch| situation.prepared(&launch));
        prepared.unset.push(LAUNCH.to_owned());
        Err(child::exec(&situation.program, &prepared).into())
    };
    let Err(failure): Result<Infallible, Failure> = start();
    warn(failure.message);
    failure.exit
}

fn live(find_dkron: bool, words: Vec<OsString>) -> Result<Exit, Failure> {
    let events = Events::new();
    catch_signals(events.sender()).map_err(Failure::with(Exit::System))?;
    let situation = Situation::survey(find_dkron, words)?;
    situation.tell();
    if situation.is_server_of_a_cluster() { server::run(&situation, events) } else { other::run(&situation, &events) }
}

fn catch_signals(sender: Sender<Event>) -> std::io::Result<()> {
    // A receiver that is gone means that the program is ending.
    signals::listen(move |caught| drop(sender.send(Event::Signal(caught))))?;
    child::adopt_orphans()
}
