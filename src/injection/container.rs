//! A container of a pod, with the questions that the engine asks of it.

use super::command::{self, Flags, Runs};
use super::said::{By, Said};
use super::{image, object};
use crate::common::dkron_args::{AGENT, is_variable_of};
use crate::common::names::{LONGEST_TEXT, path, port};
use crate::injection::json::{Pointer, Text, step};
use foldhash::fast::RandomState;
use std::borrow::Cow;
use std::cell::{Cell, OnceCell};
use std::collections::HashMap;

/// How much text variables may put into the words of a pod, or into one setting, in bytes: none of them could be longer.
pub const MOST_PUT_IN: usize = LONGEST_TEXT;

/// Targets of joining that are looked at: ten for each server of the largest cluster.
const MOST_JOINED: usize = 1_000;

/// Endings of configuration files that dkron's reader knows.
const FILE_FORMATS: [&str; 9] = ["yml", "yaml", "json", "toml", "hcl", "ini", "properties", "props", "env"];

type Words<'n> = Vec<Cow<'n, str>>;

/// A container and where it stands.
#[derive(Clone, Debug)]
pub struct Container<'n> {
    /// What the manifest says of it.
    pub json: &'n object::Container<'n>,
    /// Its place in the object.
    pub path: Pointer,
    /// `command` as the user gave it, the wrapper taken off; empty where the image's entry point runs.
    pub command: Words<'n>,
    /// Whether the wrapper already stands in its command.
    pub wrapped: bool,
    /// Whether the image is called dkron.
    pub has_dkron_image: bool,
    /// `args`.
    pub args: Words<'n>,
    /// What its words run, Kubernetes' variables put in where the manifest has their values.
    pub runs: Runs,
    /// Something was longer than anybody writes, and counts as unknown.
    pub overfull: Cell<bool>,
    /// `env` by name, for words that refer to variables: there may be any number of both.
    variables: OnceCell<HashMap<&'n str, &'n object::Variable<'n>, RandomState>>,
}

impl<'n> Container<'n> {
    /// The container at `path`. `room` is for what variables put into the words of a pod; it begins with [`MOST_PUT_IN`].
    pub fn at(json: &'n object::Container<'n>, path: Pointer, room: &mut usize) -> Self {
        let words = |list: &[Text<'n>]| list.iter().map(|word| word.0.clone()).collect();
        let (command, args, wrapped) = unwrapped(words(&json.command), words(&json.args));
        let (overfull, variables) = (Cell::new(false), OnceCell::new());
        let has_dkron_image = image::is_dkron(&json.image);
        let mut container =
            Self { json, path, command, wrapped, has_dkron_image, args, runs: Runs::Unknown, overfull, variables };
        let words: Vec<_> =
            container.command.iter().chain(&container.args).map(|word| container.known(word, room)).collect();
        container.runs = command::runs(&words, !container.command.is_empty(), has_dkron_image);
        container
    }

    /// Whether it may be dkron under another name: somebody's own image, whose words name an agent.
    pub fn is_like_dkron(&self) -> bool {
        image::is_like_dkron(&self.json.image) && self.command.iter().chain(&self.args).any(|word| word == AGENT)
    }

    /// Flags of `dkron agent`, as far as they can be seen.
    pub fn flags(&self) -> &Flags {
        static NONE: Flags = Flags::NONE;
        if let Runs::Agent(flags) | Runs::FlagsFirst(flags) = &self.runs { flags } else { &NONE }
    }

    /// Whether something may be said that the manifest does not show.
    pub fn hides(&self) -> bool {
        // Somebody's own start-up script, or a variable that stands where a flag may be.
        let readable = matches!(self.runs, Runs::Agent(_) | Runs::FlagsFirst(_));
        !readable || self.flags().is_partial() || self.may_have_configuration()
    }

    /// The entry of `env` of that name. The last of two counts for the kubelet, as it does in a map.
    pub fn variable(&self, name: &str) -> Option<&'n object::Variable<'n>> {
        step(self.json.env.len());
        self.json.env.iter().rfind(|variable| *variable.name == *name)
    }

    /// The entry by which dkron reads that flag.
    fn variable_of(&self, flag: &str) -> Option<&'n object::Variable<'n>> {
        self.json.env.iter().rfind(|variable| is_variable_of(flag, &variable.name))
    }

    /// The value of a variable, with those that it refers to.
    pub fn value(&self, variable: Option<&object::Variable<'_>>) -> Said<String> {
        let by = variable.map_or(By::Nobody, |_| By::Variable);
        let variable = variable.filter(|variable| variable.from.is_null());
        Said { value: variable.and_then(|variable| self.expanded(&variable.value, &mut { MOST_PUT_IN })), by }
    }

    /// A dkron setting from the flags, else from the environment, with `$(VAR)` resolved where the manifest has the value.
    pub fn setting(&self, name: &str) -> Said<String> {
        match self.flags().get(name) {
            Some(text) => Said { value: self.expanded(text, &mut { MOST_PUT_IN }), by: By::CommandLine },
            None => self.value(self.variable_of(name)),
        }
    }

    /// Whom dkron is told to join, one by one; without a text where that cannot be seen, or is looked up.
    pub fn joins(&self) -> Vec<Option<String>> {
        let (mut all, mut room) = (Vec::new(), MOST_PUT_IN);
        for name in ["join", "retry-join"] {
            let before = all.len();
            all.extend(self.flags().all(name).map(|text| self.expanded(text, &mut room)));
            let variable = self.value(self.variable_of(name));
            all.extend((all.len() == before && variable.by != By::Nobody).then_some(variable.value));
        }
        let seen = all
            .iter()
            .map(|text| text.as_deref().filter(|text| text.len() <= LONGEST_TEXT && !text.contains("provider=")));
        let apart = seen.flat_map(|text| {
            text.unwrap_or_default().split(',').map(move |one| text.and(Some(one.trim_matches(['"', ' ']))))
        });
        apart.filter(|one| *one != Some("")).take(MOST_JOINED).map(|one| one.map(str::to_owned)).collect()
    }

    /// Whether dkron's discovery asks for pods of this namespace, or may: where nobody says how it joins, or that cannot be seen.
    pub fn asks_in(&self, namespace: &str) -> bool {
        let said = ["join", "retry-join"].map(|name| self.setting(name));
        let asks = |text: &str| {
            let text = text.replace('"', "");
            let other = text.split_once("namespace=").and_then(|(_, rest)| rest.split(' ').next());
            text.contains("provider=k8s") && other.is_none_or(|other| other == namespace)
        };
        let mut said = said.iter().filter(|said| said.by != By::Nobody).peekable();
        said.peek().is_none() || said.any(|said| said.value.as_deref().is_none_or(asks))
    }

    /// Port of dkron's HTTP API.
    pub fn http_port(&self) -> Said<u16> {
        self.port("http-addr", port::DKRON_HTTP)
    }

    /// Where other dkrons find this one.
    pub fn gossip_port(&self) -> Said<u16> {
        self.port("bind-addr", port::DKRON_SERF)
    }

    /// The last part of an address that is a setting of dkron's, else the usual one.
    fn port(&self, setting: &str, usual: u16) -> Said<u16> {
        match self.setting(setting) {
            Said { by: By::Nobody, .. } if self.may_have_configuration() || self.flags().is_partial() => {
                Said::unseen(By::File)
            }
            Said { by: By::Nobody, .. } => Said::is(usual, By::Nobody),
            Said { value, by } => Said { value: value.and_then(|text| text.rsplit(':').next()?.parse().ok()), by },
        }
    }

    /// A word with the variables of the manifest in it, or as it is written.
    fn known(&self, word: &Cow<'n, str>, room: &mut usize) -> Cow<'n, str> {
        let known =
            word.contains("$(").then(|| self.expanded(word, room)).flatten().map_or_else(|| word.clone(), Cow::Owned);
        if known.len() > LONGEST_TEXT {
            self.overfull.set(true);
        }
        known
    }

    /// Resolves Kubernetes' `$(VAR)` as long as there is `room` for the values; a shell's variables stay unknown.
    fn expanded(&self, text: &str, room: &mut usize) -> Option<String> {
        let mut out = String::new();
        let mut rest = text;
        while let Some(at) = rest.find('$') {
            out.push_str(&rest[..at]);
            let (name, behind) = rest[at..].strip_prefix("$(")?.split_once(')')?;
            let by_name = || self.json.env.iter().map(|variable| (&*variable.name, variable)).collect();
            let variable = self.variables.get_or_init(by_name).get(name).filter(|variable| variable.from.is_null())?;
            let Some(left) = room.checked_sub(variable.value.len()) else {
                self.overfull.set(true);
                return None;
            };
            *room = left;
            out.push_str(&variable.value);
            rest = behind;
        }
        out.push_str(rest);
        Some(out)
    }

    /// Whether a configuration file that the manifest does not show may speak: `--config`, `envFrom`, or a mount where
    /// dkron searches (`/etc/dkron`, `.dkron` of the home directory, `config` of the working directory).
    pub fn may_have_configuration(&self) -> bool {
        let searched = |mount: &str| {
            let file = mount.rsplit('/').next().unwrap_or_default();
            mount.starts_with("/etc/dkron")
                || mount == "/etc"
                || mount.contains("/.dkron")
                || mount.ends_with("/config")
                || file.strip_prefix("dkron.").is_some_and(|ending| FILE_FORMATS.contains(&ending))
        };
        self.flags().get("config").is_some()
            || !self.json.env_from.is_empty()
            || self.json.mounts.iter().any(|mount| searched(&mount.path))
    }
}

/// Takes `…/dkron-ha-init run [--find-dkron] --` off a command line, and whatever another injector put in front of it; some
/// of them move the whole command into the arguments.
fn unwrapped<'n>(mut command: Words<'n>, mut args: Words<'n>) -> (Words<'n>, Words<'n>, bool) {
    let behind_wrapper = |words: &[Cow<'_, str>]| {
        let wrapper = words.iter().position(|word| word == path::WRAPPER)?;
        Some(words[wrapper..].iter().position(|word| word == "--").map_or(words.len(), |at| wrapper + at + 1))
    };
    if let Some(behind) = behind_wrapper(&command) {
        return (command.split_off(behind), args, true);
    }
    match behind_wrapper(&args) {
        Some(behind) => (args.split_off(behind), Vec::new(), true),
        None => (command, args, false),
    }
}
