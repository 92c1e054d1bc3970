//! What a container's command line runs, as far as words can tell.

use crate::common::dkron_args::{self, Environment, Token, UNKNOWN, is_dkron, is_shell, split_flag, truth};
use crate::common::names::LONGEST_TEXT;
use crate::injection::json::step;
use std::borrow::Cow;
use std::ffi::OsStr;

/// What was found on a command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Runs {
    /// `dkron … agent …`, with the words behind `dkron`.
    Agent(Flags),
    /// A flag first, where the image's own entry point is not visible: it may end in `agent`.
    FlagsFirst(Flags),
    /// dkron with another verb, or none.
    OtherVerb,
    /// No dkron in sight.
    Unknown,
}

/// Long flags of a dkron command line, in order, last one valid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    list: Vec<(String, Option<String>)>,
    /// More may be said than can be seen: a variable stands where a flag may be, or a script says several things.
    partial: bool,
}

impl Flags {
    /// Nothing was said.
    pub const NONE: Self = Self { list: Vec::new(), partial: false };

    /// The value of a flag; `Some("")` for a bare one.
    pub fn get(&self, name: &str) -> Option<&str> {
        let found = self.list.iter().rev().find(|(flag, _)| flag == name);
        found.map(|(_, value)| value.as_deref().unwrap_or(""))
    }

    /// Every value of a flag that may be given several times.
    pub fn all<'f>(&'f self, name: &'f str) -> impl Iterator<Item = &'f str> {
        self.list.iter().filter(move |(flag, _)| flag == name).filter_map(|(_, value)| value.as_deref())
    }

    /// Whether a switch is on: `--x` and `--x=true` (in Go's spellings) yes, `--x=false` no; `None` if it is not given
    /// or cannot be read.
    pub fn switch(&self, name: &str) -> Option<bool> {
        match self.get(name)? {
            "" => Some(true),
            text => truth(text),
        }
    }

    /// Whether flags may be given that cannot be seen here.
    pub fn is_partial(&self) -> bool {
        self.partial
    }

    fn read(words: &[Cow<'_, str>]) -> Self {
        let mut flags = Self::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--") else {
                flags.partial |= word.starts_with('$');
                continue;
            };
            let (name, value, length) = split_flag(flag);
            let next = if length == 2 { words.next().map(|word| &**word) } else { None };
            flags.list.push((name.to_owned(), value.or(next).map(str::to_owned)));
        }
        flags
    }
}

/// Looks at the words of a container, its `command` and then its `args`. Without a `command` they follow an entry point that
/// only the image knows; `image_is_dkron` says whether that is dkron.
pub fn runs(words: &[Cow<'_, str>], has_command: bool, image_is_dkron: bool) -> Runs {
    if !has_command && image_is_dkron && words.first().is_none_or(|word| !names_program(word)) {
        return match verb(words) {
            Runs::OtherVerb if words.first().is_some_and(|word| word.starts_with("--")) => {
                Runs::FlagsFirst(Flags::read(words))
            }
            other => other,
        };
    }
    match script(words) {
        Some(script) => in_script(script),
        None => best(programs(words).map(|program| program.runs())),
    }
}

/// The text that a shell among the words is to run.
fn script<'w>(words: &'w [Cow<'_, str>]) -> Option<&'w str> {
    let script = words.iter().find(|word| word.contains(char::is_whitespace))?;
    (script.len() <= LONGEST_TEXT && words.iter().any(|word| is_shell(OsStr::new(&**word)))).then_some(script)
}

/// A place where a command line runs dkron.
struct Program<'w, 'a> {
    verb: Option<&'w str>,
    behind: &'w [Cow<'a, str>],
}

impl Program<'_, '_> {
    fn runs(&self) -> Runs {
        if self.verb == Some("agent") { Runs::Agent(Flags::read(self.behind)) } else { Runs::OtherVerb }
    }
}

/// Every place where a command line runs dkron. The verbs are looked up once from the end on: a line may name dkron many times,
/// and each with many flags behind it.
fn programs<'w, 'a>(words: &'w [Cow<'a, str>]) -> impl Iterator<Item = Program<'w, 'a>> {
    let mut verbs = vec![None; words.len() + 2];
    for (at, word) in words.iter().enumerate().rev() {
        verbs[at] = match flag_length(word) {
            Some(length) => verbs[at + length],
            None => Some(word.as_ref()),
        };
    }
    let places = (0..words.len()).filter(|at| is_program(words, *at));
    places.map(move |at| Program { verb: verbs[at + 1], behind: &words[at + 1..] })
}

/// Whether the word at `at` of an argument list is dkron rather than a value that looks like it.
fn is_program(words: &[Cow<'_, str>], at: usize) -> bool {
    step(1);
    let before = at.checked_sub(1).map(|at| words[at].as_ref());
    // `--data-dir /var/lib/dkron` ends like the program; `tini -- dkron` and `gosu nobody dkron` are the program.
    let is_value = before.is_some_and(|word| word.starts_with("--") && word != "--" && !word.contains('='));
    names_program(&words[at]) && !is_value
}

fn names_program(word: &str) -> bool {
    !word.starts_with('-') && is_dkron(OsStr::new(word))
}

/// Looks through a shell script, command by command. A script that starts several agents, or sets dkron's variables, says
/// more than can be seen.
fn in_script(script: &str) -> Runs {
    let (mut agents, mut sets_variables) = (0, false);
    let seen = commands(script).filter_map(|words| {
        sets_variables |= words.iter().any(|word| word.starts_with("DKRON_"));
        in_command(&words).inspect(|runs| agents += u32::from(matches!(runs, Runs::Agent(_))))
    });
    // Whatever stands behind the first agent counts too.
    let first = seen.fold(Runs::Unknown, |first, runs| best([first, runs].into_iter()));
    match first {
        Runs::Agent(flags) => Runs::Agent(Flags { partial: flags.partial || agents > 1 || sets_variables, ..flags }),
        other => other,
    }
}

/// One simple command of a script: dkron itself, or behind whatever starts it.
fn in_command(words: &[Cow<'_, str>]) -> Option<Runs> {
    // These name programs without starting them.
    const TALKERS: [&str; 16] = [
        "echo", "printf", "pgrep", "pkill", "killall", "grep", "which", "type", "test", "[", "ls", "cat", "cp", "mv",
        "ln", "cd",
    ];
    let first = words.iter().find(|word| !matches!(word.as_ref(), "then" | "do" | "else" | "!" | "if" | "while"))?;
    if TALKERS.contains(&first.rsplit('/').next().unwrap_or_default()) {
        return None;
    }
    programs(words).next().map(|program| program.runs())
}

/// The first agent, else the first thing that was seen at all.
fn best(seen: impl Iterator<Item = Runs>) -> Runs {
    let mut other = Runs::Unknown;
    for runs in seen {
        match runs {
            Runs::Agent(_) => return runs,
            runs if other == Runs::Unknown => other = runs,
            _ => {}
        }
    }
    other
}

/// Reads the words behind `dkron`: which verb, which flags.
fn verb(words: &[Cow<'_, str>]) -> Runs {
    let mut at = 0;
    while let Some(length) = words.get(at).and_then(|word| flag_length(word)) {
        at += length;
    }
    Program { verb: words.get(at).map(AsRef::as_ref), behind: words }.runs()
}

/// How many words a flag and its value are; `None` for a word that is no flag. The first of those behind `dkron` is the verb:
/// up to v3 `--config` stands before it.
fn flag_length(word: &str) -> Option<usize> {
    step(1);
    word.strip_prefix("--").map(|flag| split_flag(flag).2)
}

/// Whether a command line, or a command of its script, runs dkron with that verb.
pub fn runs_verb(words: &[Cow<'_, str>], wanted: &str) -> bool {
    let runs = |words: &[Cow<'_, str>]| programs(words).any(|program| program.verb == Some(wanted));
    match script(words) {
        Some(script) => commands(script).any(|words| runs(&words)),
        None => runs(words),
    }
}

/// The words of each command of a shell script, as the wrapper reads them.
fn commands(script: &str) -> impl Iterator<Item = Vec<Cow<'_, str>>> {
    let word = |word: Token| Cow::Owned(word.value.replace(UNKNOWN, "$"));
    dkron_args::commands(script, Environment::UNKNOWN).map(move |words| words.into_iter().map(word).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &[&str]) -> Vec<Cow<'static, str>> {
        text.iter().map(|word| Cow::Owned((*word).to_string())).collect()
    }

    fn line(command: Option<&[&str]>, args: &[&str]) -> Runs {
        let all = [command.unwrap_or_default(), args].concat();
        runs(&words(&all), command.is_some(), true)
    }

    fn flags(runs: Runs) -> Flags {
        match runs {
            Runs::Agent(flags) => flags,
            other => panic!("no agent: {other:?}"),
        }
    }

    #[test]
    fn sees_an_agent_in_every_form() {
        let forms: [(Option<&[&str]>, &[&str]); 12] = [
            (None, &["agent", "--server"]),
            (None, &["dkron", "agent", "--server"]),
            (Some(&["dkron"]), &["agent", "--server"]),
            (Some(&["./dkron", "agent", "--server"]), &[]),
            (Some(&["/usr/local/bin/dkron"]), &["--config", "/etc/x.yml", "agent", "--server"]),
            (Some(&["tini", "--", "/opt/local/dkron/dkron", "agent"]), &["--server"]),
            (Some(&["/bin/sh", "-c"]), &["sleep 5; /opt/local/dkron/dkron agent --server;"]),
            (Some(&["/bin/sh", "-c", "exec dkron agent --server --node-name \"$HOSTNAME\""]), &[]),
            (Some(&["bash", "-ec"]), &["if true; then\n  ./dkron \\\n agent --server\nfi"]),
            (Some(&["sh", "-c"]), &["(echo dkron; dkron agent --server) | tee log"]),
            (Some(&["/vault/env", "dkron"]), &["agent", "--server"]),
            (Some(&["env", "A=b", "dkron", "agent", "--server=1"]), &[]),
        ];
        for (command, args) in forms {
            assert_eq!(flags(line(command, args)).switch("server"), Some(true), "{command:?} {args:?}");
        }
    }

    #[test]
    fn other_verbs_and_other_programs_are_told_apart() {
        assert_eq!(line(Some(&["dkron"]), &["raft", "list-peers"]), Runs::OtherVerb);
        assert_eq!(line(Some(&["dkron", "--help"]), &[]), Runs::OtherVerb);
        assert_eq!(line(None, &["version"]), Runs::OtherVerb);
        assert_eq!(line(None, &[]), Runs::OtherVerb);
        assert_eq!(line(Some(&["sh", "-c"]), &["dkron leave; echo agent"]), Runs::OtherVerb);
        assert_eq!(line(Some(&["sh", "-c"]), &["echo dkron agent; pgrep -f dkron agent; sleep 1"]), Runs::Unknown);
        assert_eq!(line(Some(&["sh", "-c"]), &["# dkron agent\nsleep 1"]), Runs::Unknown);
        assert_eq!(line(Some(&["/tmp/startup.sh"]), &[]), Runs::Unknown);
        assert_eq!(line(Some(&["nginx"]), &["-g", "dkron agents welcome"]), Runs::Unknown);
        assert!(matches!(line(None, &["--server", "--node-name=a"]), Runs::FlagsFirst(_)));
        assert_eq!(runs(&words(&["agent"]), false, false), Runs::Unknown);
    }

    #[test]
    fn values_that_look_like_the_program_are_values() {
        let forms: [&[&str]; 4] = [
            &["agent", "--server", "--data-dir=/var/lib/dkron"],
            &["agent", "--server", "--data-dir", "/data/dkron", "--tag", "role", "agent"],
            &["agent", "--tag=team=ops/dkron", "--server"],
            &["--config=/etc/dkron", "agent", "--server"],
        ];
        for args in forms {
            assert_eq!(flags(line(None, args)).switch("server"), Some(true), "{args:?}");
            assert_eq!(flags(line(Some(&["dkron"]), args)).switch("server"), Some(true), "{args:?}");
        }
    }

    #[test]
    fn what_cannot_be_seen_is_not_taken_for_absent() {
        let partial: [(Option<&[&str]>, &[&str]); 4] = [
            (None, &["agent", "$(ROLE_FLAG)"]),
            (Some(&["sh", "-c"]), &["exec dkron agent $DKRON_OPTS"]),
            (Some(&["sh", "-c"]), &["export DKRON_SERVER=true; exec dkron agent"]),
            (Some(&["sh", "-c"]), &["if x; then dkron agent --server; else dkron agent; fi"]),
        ];
        for (command, args) in partial {
            assert!(flags(line(command, args)).is_partial(), "{args:?}");
        }
        let whole = line(Some(&["sh", "-c"]), &["echo Starting dkron agent; exec dkron agent --join=$PEERS"]);
        assert!(!flags(whole).is_partial());
    }

    #[test]
    fn flags_are_read_in_both_forms() {
        let flags = flags(line(
            Some(&["dkron"]),
            &["agent", "--server=false", "--data-dir", "/d", "--join=a", "--join", "b", "--ui", "--http-addr=:9"],
        ));
        assert_eq!(flags.switch("server"), Some(false));
        assert_eq!(flags.get("data-dir"), Some("/d"));
        assert_eq!(flags.get("join"), Some("b"));
        assert_eq!(flags.switch("ui"), Some(true));
        assert_eq!(flags.get("http-addr"), Some(":9"));
        assert_eq!(flags.get("node-name"), None);
    }

    #[test]
    fn a_flag_without_its_value_takes_the_next_word_as_in_dkron() {
        let flags = flags(line(Some(&["dkron"]), &["agent", "--data-dir", "--server"]));
        assert_eq!((flags.get("data-dir"), flags.switch("server")), (Some("--server"), None));
    }
}
