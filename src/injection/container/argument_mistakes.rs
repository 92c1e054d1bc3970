//! Detects common mistakes in `command` and `args` that keep dkron from starting.

use std::borrow::Cow;
use std::ffi::OsStr;

use crate::common::dkron_args::{AGENT_SUBCOMMAND, is_dkron, is_shell, split_flag};
use crate::common::text::leading_name;

/// Describes the first mistake in the command line of a container that has a dkron image.
pub fn find_mistake(command: &[Cow<'_, str>], args: &[Cow<'_, str>]) -> Option<String> {
    let command_line: Vec<&str> = command.iter().chain(args).map(AsRef::as_ref).collect();
    let mistake = describe_mistake(&command_line, !command.is_empty())?;
    // Report no mistake if the command line runs a shell. Several words in one argument, or a flag with a single dash,
    // are mistakes for dkron but normal for a shell.
    let runs_shell = command_line.iter().any(|arg| is_shell(OsStr::new(arg)));
    (!runs_shell).then_some(mistake)
}

fn describe_mistake(command_line: &[&str], has_command: bool) -> Option<String> {
    let first_arg = *command_line.first()?;
    let first_word = first_arg.split_whitespace().next()?;
    if first_word != first_arg && (first_word == AGENT_SUBCOMMAND || is_dkron(OsStr::new(first_word))) {
        let field = if has_command { "command" } else { "args" };
        return Some(format!("each argument must be a separate item in {field}"));
    }
    if has_command && first_arg == AGENT_SUBCOMMAND {
        return Some("command replaces the image's entry point; use args instead".into());
    }
    let mut agent_args = command_line.iter().copied().skip_while(|arg| *arg != AGENT_SUBCOMMAND);
    while let Some(arg) = agent_args.next() {
        if let Some(flag) = arg.strip_prefix("--") {
            let (_, _, arg_count) = split_flag(flag);
            if arg_count == 2 {
                // Skip the flag's value, which may start with a dash.
                agent_args.next();
            }
        } else if is_long_flag_with_one_dash(arg) {
            return Some(format!("dkron flags need two dashes: -{}", leading_name(arg)));
        }
    }
    None
}

fn is_long_flag_with_one_dash(arg: &str) -> bool {
    arg.len() > 2 && arg.strip_prefix('-').is_some_and(|name| name.starts_with(|c: char| c.is_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mistake(command: &[&'static str], args: &[&'static str]) -> String {
        let to_arguments = |list: &[&'static str]| list.iter().map(|arg| Cow::Borrowed(*arg)).collect::<Vec<_>>();
        find_mistake(&to_arguments(command), &to_arguments(args)).unwrap_or_default()
    }

    #[test]
    fn reports_each_mistake_and_accepts_valid_command_lines() {
        assert_eq!(mistake(&[], &["agent\n--server\n"]), "each argument must be a separate item in args");
        assert_eq!(mistake(&["dkron agent --server"], &[]), "each argument must be a separate item in command");
        assert!(mistake(&["agent", "--server"], &[]).contains("use args instead"));
        assert_eq!(mistake(&["dkron"], &["agent", "-server"]), "dkron flags need two dashes: --server");
        for valid in [
            &["agent", "--server", "--tag", "-x=y", "--raft-multiplier", "-1", "-h"][..],
            &["sh", "-ec", "dkron agent -server"],
            &["--server"],
            &[],
        ] {
            assert_eq!(mistake(&[], valid), "", "{valid:?}");
        }
        assert_eq!(mistake(&["/bin/sh", "-c"], &["agent --server"]), "");
    }
}
