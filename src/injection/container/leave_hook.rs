//! Disables the part of a server's preStop hook that makes dkron leave the cluster, and keeps the hook's other work.
//!
//! The hook runs before SIGTERM. dkron would leave before the wrapper has checked the quorum and transferred
//! leadership. So the two ways to leave are rewritten into commands that succeed and do nothing:
//!
//! | in the hook | becomes |
//! | --- | --- |
//! | `dkron leave` | `dkron --help=true leave` |
//! | `http://localhost:8080/v1/leave` | `http://127.0.0.1:<wrapper port>/v1/skipped-leave` |

use std::borrow::Cow;

use super::command;
use crate::common::names::path;
use crate::injection::json::Raw;
use crate::injection::object::{ExecAction, Handler};

const LEAVE_ROUTE: &str = "/v1/leave";

/// How a URL's host starts if it is this pod. A variable is taken for the pod's own address.
const LOCAL_HOSTS: [&str; 5] = ["localhost", "127.", "0.0.0.0", "[::1]", "$"];

/// Returns the hook's command with each leave made harmless, or `None` if the hook has none.
///
/// `dkron leave` only prints its help, and a request for `/v1/leave` goes to the wrapper. Both still succeed, so a
/// script goes on. dkron refuses the `GET` of an `httpGet` hook by itself. A hook that has a loop after its leave is
/// kept, because it may be waiting for dkron to stop.
pub fn disable_leave(hook: Raw<'_>, wrapper_port: u16) -> Option<Vec<String>> {
    let exec: ExecAction<'_> = hook.parse_or_default::<Handler<'_>>().exec.parse_or_default();
    let original: Vec<Cow<'_, str>> = exec.command.iter().map(|arg| arg.0.clone()).collect();
    let args = command::add_flag_to_subcommand(&original, "leave", "--help=true");
    let args: Vec<_> = args.iter().map(|arg| redirect_requests(arg, wrapper_port)).collect();
    let script = original.join(" ");
    let after_last_leave = script.rsplit("leave").next()?;
    let has_loop_after_leave =
        after_last_leave.split([' ', '\n', '\t', ';']).any(|word| ["while", "until"].contains(&word));
    if args == original || has_loop_after_leave {
        return None;
    }
    Some(args)
}

/// Points each URL in `text` that is this pod's `/v1/leave` at the wrapper instead.
fn redirect_requests(text: &str, wrapper_port: u16) -> String {
    let mut parts = text.split(LEAVE_ROUTE);
    let mut result = parts.next().unwrap_or_default().to_owned();
    for rest in parts {
        // The origin is the part of the URL before the route, such as `http://localhost:8080`.
        let origin = last_word(&result);
        let host = origin.rsplit("//").next().unwrap_or_default();
        let is_local = LOCAL_HOSTS.iter().any(|local| host.starts_with(local));
        let is_longer_route = rest.starts_with(|letter: char| letter.is_alphanumeric() || "-_".contains(letter));
        if is_local && !is_longer_route {
            result.truncate(result.len() - origin.len());
            result.extend(["http://127.0.0.1:", &wrapper_port.to_string(), path::SKIPPED_LEAVE]);
        } else {
            result += LEAVE_ROUTE;
        }
        result += rest;
    }
    result
}

/// Returns what follows the last whitespace, quote or `=` in `text`. Those do not count inside parentheses, so that a
/// command substitution, such as `$(hostname -i)`, is part of the word.
fn last_word(text: &str) -> &str {
    let mut depth = 0;
    for (offset, letter) in text.char_indices().rev() {
        // The text is read backwards, so a closing parenthesis enters a substitution.
        match letter {
            ')' => depth += 1,
            '(' => depth -= 1,
            _ => {}
        }
        if depth <= 0 && (letter.is_whitespace() || "'\"=".contains(letter)) {
            return &text[offset + letter.len_utf8()..];
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn disable(command: &[&str]) -> Option<String> {
        let hook = json!({"exec": {"command": command}}).to_string();
        disable_leave(Raw(&hook), 8947).map(|args| args.join(" "))
    }

    #[test]
    fn changes_only_the_leave() {
        for (command, expected) in [
            (&["./dkron", "leave"][..], "./dkron --help=true leave"),
            (&["dkron", "--config", "/x", "leave"], "dkron --config /x --help=true leave"),
            (&["sh", "-c", "save && /bin/dkron leave -x; sync"], "sh -c save && /bin/dkron --help=true leave -x; sync"),
            (
                &["sh", "-c", "dkron leave || dkron 'leave'"],
                "sh -c dkron --help=true leave || dkron --help=true 'leave'",
            ),
            (&["curl", "-XPOST", "localhost:8080/v1/leave"], "curl -XPOST http://127.0.0.1:8947/v1/skipped-leave"),
            (&["sh", "-c", "curl $(hostname -i):80/v1/leave"], "sh -c curl http://127.0.0.1:8947/v1/skipped-leave"),
            (&["curl", "https://localhost:$PORT/v1/leave"], "curl http://127.0.0.1:8947/v1/skipped-leave"),
            (
                &["sh", "-c", "curl -d '' $API/v1/leave; sync"],
                "sh -c curl -d '' http://127.0.0.1:8947/v1/skipped-leave; sync",
            ),
        ] {
            assert_eq!(disable(command).as_deref(), Some(expected));
        }
        for command in [
            &["sleep", "5"][..],
            &["sh", "-c", "echo dkron; echo leave"],
            &["curl", "localhost:80/v1/leaver"],
            &["curl", "http://other-app:9000/v1/leave"],
            &["sh", "-c", "dkron leave; while nc -z localhost 8946; do sleep 1; done"],
        ] {
            assert_eq!(disable(command), None, "{command:?}");
        }
        assert_eq!(disable_leave(Raw(r#"{"httpGet":{"path":"/v1/leave","port":8080}}"#), 8947), None);
    }
}
