//! In which form a command runs dkron: words, a shell's text, or something that cannot be looked into. Pure.

use std::ffi::{OsStr, OsString};

use crate::common::dkron_args::{AGENT, Arguments, Environment, Token, Word, commands, flag, is_dkron, is_shell};
use crate::common::names::LONGEST_TEXT;

/// A command, and what it says to dkron.
#[derive(Debug)]
pub struct Form<'a> {
    words: &'a [OsString],
    reach: Reach,
    arguments: Arguments,
    dkron: Option<OsString>,
}

/// How dkron can be told something else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// By the words of the command, which end up at dkron itself, with or without a program like `tini` before it.
    Words,
    /// By a program in dkron's place, which gets the words as a shell makes them: the place is in the word of the first number, where the
    /// second says.
    Text(usize, usize),
    /// By variables alone: a script in a file, or a text that is not understood.
    Variables,
}

impl<'a> Form<'a> {
    /// Reads a command: its program and the words behind it.
    pub fn of(words: &'a [OsString], environment: &Environment) -> Self {
        let agent = words.iter().skip(1).position(|word| word == AGENT).map(|behind| behind + 1);
        let shell = words.iter().position(|word| is_shell(word));
        let dkron = || words.iter().find(|word| is_dkron(word)).cloned();
        if let Some(agent) = agent.filter(|agent| shell.is_none_or(|shell| *agent < shell)) {
            return Self { words, reach: Reach::Words, arguments: Arguments::read(words, agent), dkron: dkron() };
        }
        shell.and_then(|shell| Self::in_text(words, shell, environment)).unwrap_or_else(|| {
            // Whatever looks like a flag in a script's text or words.
            let texts = words.iter().filter_map(|word| word.to_str()).filter(|text| text.len() <= LONGEST_TEXT);
            let read = texts.flat_map(|text| commands(text, environment)).flatten();
            let apart = |word: Token| word.value.split_whitespace().map(OsString::from).collect::<Vec<_>>();
            let all: Vec<OsString> = read.flat_map(apart).filter(|word| word != "--").collect();
            Self { words, reach: Reach::Variables, arguments: Arguments::read(&all, 0), dkron: dkron() }
        })
    }

    /// A shell's text with exactly one `dkron … agent` in it.
    fn in_text(words: &'a [OsString], shell: usize, environment: &Environment) -> Option<Self> {
        let command = |word: &OsString| {
            word.to_str().is_some_and(|word| word.starts_with('-') && !word.starts_with("--") && word.ends_with('c'))
        };
        let number = shell + words[shell..].iter().position(command)? + 1;
        let text = words.get(number)?.to_str().filter(|text| text.len() <= LONGEST_TEXT && !text.contains("<<"))?;
        let mut found = commands(text, environment).filter_map(|command| {
            let values: Vec<OsString> = command.iter().map(|word| OsString::from(&word.value)).collect();
            let agent = values.iter().position(|word| word == AGENT)?;
            let dkron = values[..agent].iter().rposition(|word| is_dkron(word))?;
            let (reach, arguments) = (Reach::Text(number, command[dkron].at), Arguments::read(&values, agent));
            Some(Self { words, reach, arguments, dkron: values.get(dkron).cloned() })
        });
        found.next().filter(|_| found.next().is_none())
    }

    /// The whole command.
    pub fn words(&self) -> &'a [OsString] {
        self.words
    }

    /// How dkron can be told something else.
    pub fn reach(&self) -> Reach {
        self.reach
    }

    /// The word that names dkron, where there is one.
    pub fn dkron(&self) -> Option<&OsStr> {
        self.dkron.as_deref()
    }

    /// What the command itself says of a flag that takes a value.
    pub fn value(&self, name: &str) -> Word<'_> {
        self.arguments.value(name)
    }

    /// What the command itself says of a switch.
    pub fn switch(&self, name: &str) -> Word<'_> {
        self.arguments.switch(name)
    }

    /// Every value that the command itself gives to a flag, as far as they can be known.
    pub fn values(&self, name: &str) -> Vec<String> {
        self.arguments.values(name).map(str::to_owned).collect()
    }

    /// Whether the command itself says whom dkron joins.
    pub fn joins(&self) -> bool {
        [flag::JOIN, flag::RETRY_JOIN].iter().any(|name| self.value(name) != Word::Absent)
    }

    /// The whole command without the flags `out` and with `appended` behind the last flag; `None` where they are not among its words.
    pub fn rewritten(&self, out: &[&str], appended: &[String]) -> Option<Vec<OsString>> {
        if self.reach != Reach::Words {
            return None;
        }
        let (words, end) = (self.words, self.arguments.end());
        let gone: Vec<usize> = self.arguments.words_of(out).collect();
        let kept = |from: usize, to: usize| (from..to).filter(|at| !gone.contains(at)).map(|at| words[at].clone());
        Some(kept(0, end).chain(appended.iter().map(OsString::from)).chain(kept(end, words.len())).collect())
    }

    /// The whole command with `program` in dkron's place, which gets dkron's word and those behind it; `None` where no text starts dkron.
    pub fn started_by(&self, program: &str) -> Option<Vec<OsString>> {
        let Reach::Text(number, at) = self.reach else { return None };
        let mut words = self.words.to_vec();
        let (before, behind) = words[number].to_str()?.split_at(at);
        words[number] = format!("{before}'{program}' dkron {behind}").into();
        Some(words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(list: &[&str]) -> Vec<OsString> {
        list.iter().map(OsString::from).collect()
    }

    fn of(words: &[OsString]) -> Form<'_> {
        Form::of(words, &Environment::default())
    }

    #[test]
    fn a_shell_between_hides_the_flags_unless_its_text_is_understood() {
        let reached: [&[&str]; 7] = [
            &["dkron", "agent"],
            &["/usr/local/bin/dkron", "agent", "--server"],
            &["./dkron", "--config", "/c.yml", "agent"],
            &["tini", "--", "dkron", "agent", "--server"],
            &["/opt/dkron-pro", "agent", "--node-name", "sh"],
            &["gosu", "dkron", "dkron", "agent"],
            &["/opt/bash/dkron", "agent"],
        ];
        for list in reached {
            assert!(of(&words(list)).reach() == Reach::Words, "{list:?}");
        }
        let read: [&[&str]; 5] = [
            &["/bin/sh", "-c", "dkron agent --server"],
            &["bash", "-ec", "exec dkron agent"],
            &["tini", "--", "sh", "-c", "dkron agent"],
            &["busybox", "sh", "-c", "dkron agent"],
            &["bash", "--login", "-o", "pipefail", "-c", "dkron agent", "agent"],
        ];
        for list in read {
            assert!(matches!(of(&words(list)).reach(), Reach::Text(..)), "{list:?}");
        }
        let hidden: [&[&str]; 7] = [
            &["sh", "/start.sh", "agent", "--server"],
            &["sh", "-c", "exec dkron \"$@\"", "sh", "agent"],
            &["sh", "-c"],
            &["sh"],
            &["/startup.sh"],
            &["agent"],
            &["dkron", "version"],
        ];
        for list in hidden {
            assert!(of(&words(list)).reach() == Reach::Variables, "{list:?}");
        }
    }

    #[test]
    fn dkron_is_named_in_every_form() {
        let table: [(&[&str], Option<&str>); 5] = [
            (&["tini", "--", "/opt/dkron-pro", "agent"], Some("/opt/dkron-pro")),
            (&["sh", "-c", "cd /x; exec /odd/place/dkron agent --server"], Some("/odd/place/dkron")),
            (&["sh", "-c", "exec gosu dkron './dkron' agent"], Some("./dkron")),
            (&["sh", "/start.sh", "/opt/dkron"], Some("/opt/dkron")),
            (&["/start.sh", "agent"], None),
        ];
        for (list, dkron) in table {
            assert_eq!(of(&words(list)).dkron(), dkron.map(OsStr::new), "{list:?}");
        }
    }

    #[test]
    fn what_the_user_said_is_read_in_every_form() {
        // (command, server, joins)
        let table: [(&[&str], Word<'_>, bool); 10] = [
            (&["dkron", "agent"], Word::Absent, false),
            (&["dkron", "agent", "--server", "--retry-join", "a"], Word::Is("true"), true),
            (&["dkron", "agent", "--server=false", "--join=a"], Word::Is("false"), true),
            (&["dkron", "agent", "--node-name", "--server"], Word::Absent, false),
            (&["sh", "-c", "sleep 5;\ndkron agent --server --log-level=debug;"], Word::Is("true"), false),
            (&["sh", "-c", "exec dkron agent '--server=0' \"--retry-join=$PEERS\""], Word::Is("0"), true),
            (&["sh", "-c", "exec dkron agent --server=$SERVES"], Word::Unreadable, false),
            (&["sh", "-c", "(dkron agent --servers)"], Word::Absent, false),
            (&["sh", "-c", "dkron agent --server=true|tee log"], Word::Is("true"), false),
            (&["sh", "-c", "su -c 'dkron agent --server --join=a' dkron"], Word::Is("true"), true),
        ];
        for (list, server, joins) in table {
            let words = words(list);
            let form = of(&words);
            assert_eq!((form.switch(flag::SERVER), form.joins()), (server, joins), "{list:?}");
        }
    }

    #[test]
    fn flags_are_exchanged_among_words_and_a_text_gets_another_program() {
        let (out, appended) = ([flag::JOIN], ["--join=b".to_owned()]);
        let written = words(&["dkron", "agent", "--join", "a", "--ui"]);
        let exchanged = words(&["dkron", "agent", "--ui", "--join=b"]);
        assert_eq!(of(&written).rewritten(&out, &appended), Some(exchanged));
        assert_eq!(of(&written).started_by("/p"), None);

        let written = words(&["sh", "-c", "cd /x; exec gosu a \"./dkron\" agent $JOIN", "x"]);
        let started = words(&["sh", "-c", "cd /x; exec gosu a '/p' dkron \"./dkron\" agent $JOIN", "x"]);
        assert_eq!(of(&written).started_by("/p"), Some(started));
        assert_eq!(of(&written).rewritten(&out, &appended), None);
        let hidden = words(&["/start.sh", "--join", "a"]);
        assert_eq!((of(&hidden).rewritten(&out, &appended), of(&hidden).started_by("/p")), (None, None));
    }
}
