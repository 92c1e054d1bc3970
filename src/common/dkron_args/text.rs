//! A shell's text, read roughly: enough to see dkron in it and what is said to it, and never to change that. Pure.

use super::arguments::UNKNOWN;
use super::environment::Environment;

/// Bytes of a variable that is looked into: a name or a path. A text may hold thousands of long ones.
const LONGEST_VALUE: usize = 256;

/// A word of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// Where it begins.
    pub at: usize,
    /// What the shell makes of it, as far as that can be known.
    pub value: String,
}

/// The words of each command in a text, one command after the other: between two `;`, `&`, `|`, parentheses or ends of line.
pub fn commands<'t>(text: &'t str, environment: &'t Environment) -> impl Iterator<Item = Vec<Token>> + 't {
    let mut letters = text.char_indices().chain([(text.len(), '\n')]);
    let (mut begun, mut before) = (None, '\n');
    // What ends a comment, or something in quotes.
    let mut until = None;
    std::iter::from_fn(move || {
        let mut command = Vec::new();
        for (at, letter) in letters.by_ref() {
            let after = std::mem::replace(&mut before, letter);
            if until.is_some_and(|end| letter != end || after == '\\') {
                continue;
            }
            match letter {
                _ if until.take().is_some_and(|end| end != '\n') => {}
                '\'' | '"' | '`' => (begun, until) = (begun.or(Some(at)), Some(letter)),
                '(' if after == '$' => until = Some(')'),
                '#' if begun.is_none() => until = Some('\n'),
                ' ' | '\t' | '\n' | ';' | '&' | '|' | '(' | ')' => {
                    let word = begun.take().map(|begun| (begun, text[begun..at].trim_end_matches('\\')));
                    let word = word.filter(|(_, word)| !word.is_empty());
                    command.extend(word.map(|(at, word)| Token { at, value: value(word, text, environment) }));
                    let goes_on = [' ', '\t'].contains(&letter) || after == '\\';
                    if !goes_on && !command.is_empty() {
                        return Some(command);
                    }
                }
                _ => begun = begun.or(Some(at)),
            }
        }
        (!command.is_empty()).then_some(command)
    })
}

/// A word without its quotes, and with the variables that the environment sets and the text does not.
fn value(word: &str, text: &str, environment: &Environment) -> String {
    let mut parts = word.split('$');
    let mut value = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').unwrap_or(part.len());
        let braces = part.strip_prefix('{').and_then(|part| part.split_once('}'));
        let (name, rest) = braces.unwrap_or(part.split_at(end));
        let known = environment.get(name).filter(|known| known.len() <= LONGEST_VALUE);
        let known = known.filter(|_| !text.contains(&format!("{name}=")));
        value.extend([known.unwrap_or(UNKNOWN), rest]);
    }
    value.replace(['\'', '"'], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<String> {
        let environment = Environment::of([("A".into(), "x y".into()), ("B".into(), "b".into())]);
        let commands = commands(text, &environment);
        let words = |command: Vec<Token>| command.into_iter().map(|word| word.value).collect::<Vec<_>>().join("|");
        commands.map(words).collect()
    }

    #[test]
    fn a_text_is_parted_as_a_shell_parts_it() {
        let table: [(&str, &[&str]); 9] = [
            ("sleep 5; exec dkron agent --server;", &["sleep|5", "exec|dkron|agent|--server"]),
            ("a && (b c) | d\ne", &["a", "b|c", "d", "e"]),
            ("# dkron agent\nx # y\nz", &["x", "z"]),
            ("dkron \\\n  agent --tag 'a b;c' --tag=\"d e\"", &["dkron|agent|--tag|a b;c|--tag=d e"]),
            ("a=$(hostname -f; x) b", &["a=\0(hostname -f; x)|b"]),
            ("a `b c` d", &["a|`b c`|d"]),
            ("a $A ${B}-${B:-c} $C $1 \"$B\"", &["a|x y|b-\0|\0|\0|b"]),
            ("B=c; a $B", &["B=c", "a|\0"]),
            ("a 'never ends", &["a"]),
        ];
        for (text, expected) in table {
            assert_eq!(read(text), expected, "{text}");
        }
    }

    #[test]
    fn no_combination_of_special_characters_panics() {
        let letters = ["'", "\"", "\\", "$", "(", ")", "{", "}", "`", "#", "ä", " ", "\n", ";", "a", "="];
        for first in letters {
            for second in letters {
                for third in letters {
                    read(&[first, second, third, second, first].concat());
                }
            }
        }
    }
}
