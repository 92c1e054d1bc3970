//! Words of a container that dkron would not take as they stand.

use std::borrow::Cow;
use std::ffi::OsStr;

use crate::common::dkron_args::{AGENT, is_dkron, is_shell, split_flag};

/// What is wrong with the words of a container whose image is dkron's.
pub fn misplaced(command: &[Cow<'_, str>], args: &[Cow<'_, str>]) -> Option<String> {
    let words: Vec<&str> = command.iter().chain(args).map(AsRef::as_ref).collect();
    // Whoever runs a shell may write what that takes.
    fault(&words, !command.is_empty()).filter(|_| !words.iter().any(|word| is_shell(OsStr::new(word))))
}

fn fault(words: &[&str], has_command: bool) -> Option<String> {
    let first = *words.first()?;
    let begins = first.split_whitespace().next()?;
    if begins != first && (begins == AGENT || is_dkron(OsStr::new(begins))) {
        let list = if has_command { "command" } else { "args" };
        return Some(format!("{list} takes one word an item"));
    }
    if has_command && first == AGENT {
        return Some("command replaces the image's program; these words belong into args".into());
    }
    let mut words = words.iter().copied().skip_while(|word| *word != AGENT);
    while let Some(word) = words.next() {
        match word.strip_prefix("--") {
            Some(flag) if split_flag(flag).2 == 2 => drop(words.next()),
            None if has_one_dash(word) => return Some(format!("dkron wants two dashes: -{word}")),
            _ => {}
        }
    }
    None
}

fn has_one_dash(word: &str) -> bool {
    word.len() > 2 && word.strip_prefix('-').is_some_and(|flag| flag.starts_with(|c: char| c.is_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(command: &[&'static str], args: &[&'static str]) -> String {
        let words = |list: &[&'static str]| list.iter().map(|word| Cow::Borrowed(*word)).collect::<Vec<_>>();
        misplaced(&words(command), &words(args)).unwrap_or_default()
    }

    #[test]
    fn each_mistake_is_told_and_nothing_else_is_one() {
        assert_eq!(fault(&[], &["agent\n--server\n"]), "args takes one word an item");
        assert_eq!(fault(&["dkron agent --server"], &[]), "command takes one word an item");
        assert!(fault(&["agent", "--server"], &[]).contains("belong into args"));
        assert_eq!(fault(&["dkron"], &["agent", "-server"]), "dkron wants two dashes: --server");
        for good in [
            &["agent", "--server", "--tag", "-x=y", "--raft-multiplier", "-1", "-h"][..],
            &["sh", "-ec", "dkron agent -server"],
            &["--server"],
            &[],
        ] {
            assert_eq!(fault(&[], good), "", "{good:?}");
        }
        assert_eq!(fault(&["/bin/sh", "-c"], &["agent --server"]), "");
    }
}
