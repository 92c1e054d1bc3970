//! An approximate tokenizer for shell scripts, such as the argument of `sh -c`.
//!
//! It understands enough to find the dkron command in a script and to read its flags. The tokens are never turned back
//! into a script, so an inaccuracy here cannot change the arguments that the user wrote.

use super::arguments::UNRESOLVED;
use super::environment::Environment;

/// The tokenizer does not expand a shell variable whose value is longer than this. Without a limit, a script that
/// refers to a long value thousands of times would expand to a huge size. The values that dkron-ha needs are names and
/// paths, which are short.
const MAX_EXPANDED_VALUE_BYTES: usize = 256;

/// One word of a shell command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The byte offset in the script at which the word starts.
    pub offset: usize,
    /// The word without quotes and with variables expanded. `UNRESOLVED` replaces what cannot be expanded.
    pub value: String,
}

/// Splits a script into commands, and each command into words.
///
/// A command ends at `;`, `&`, `|`, a parenthesis or a newline. Empty commands are skipped.
pub fn tokenize_script<'a>(script: &'a str, environment: &'a Environment) -> impl Iterator<Item = Vec<Token>> + 'a {
    Tokenizer {
        script,
        environment,
        // The extra newline terminates the last word.
        chars: script.char_indices().chain([(script.len(), '\n')]),
        state: State::Unquoted,
        previous: '\n',
        word_start: None,
    }
}

#[derive(Clone, Copy)]
enum State {
    Unquoted,
    /// Inside quotes, backticks or `$(…)`. Everything up to the `closing` character is part of the current word.
    Enclosed {
        closing: char,
    },
    /// Between `#` and the end of the line.
    Comment,
}

/// An iterator over the commands of a script.
struct Tokenizer<'a, Chars> {
    script: &'a str,
    environment: &'a Environment,
    /// The remaining characters, with their byte offsets.
    chars: Chars,
    state: State,
    /// The last character that was taken from `chars`.
    previous: char,
    /// The byte offset of the current word, or `None` between words.
    word_start: Option<usize>,
}

impl<Chars: Iterator<Item = (usize, char)>> Iterator for Tokenizer<'_, Chars> {
    type Item = Vec<Token>;

    fn next(&mut self) -> Option<Vec<Token>> {
        let mut command = Vec::new();
        while let Some((offset, current)) = self.chars.next() {
            let previous = std::mem::replace(&mut self.previous, current);
            let is_escaped = previous == '\\';

            match self.state {
                State::Unquoted => {}
                State::Enclosed { closing } => {
                    if current == closing && !is_escaped {
                        self.state = State::Unquoted;
                    }
                    continue;
                }
                // The newline that ends a shell comment also ends the command, so fall through to the handling of
                // unquoted characters.
                State::Comment if current == '\n' && !is_escaped => self.state = State::Unquoted,
                State::Comment => continue,
            }

            match current {
                '\'' | '"' | '`' => {
                    self.word_start.get_or_insert(offset);
                    self.state = State::Enclosed { closing: current };
                }
                '(' if previous == '$' => self.state = State::Enclosed { closing: ')' },
                '#' if self.word_start.is_none() => self.state = State::Comment,
                ' ' | '\t' => command.extend(self.finish_word(offset)),
                '\n' | ';' | '&' | '|' | '(' | ')' => {
                    command.extend(self.finish_word(offset));
                    if !is_escaped && !command.is_empty() {
                        return Some(command);
                    }
                }
                _ => {
                    self.word_start.get_or_insert(offset);
                }
            }
        }
        (!command.is_empty()).then_some(command)
    }
}

impl<Chars> Tokenizer<'_, Chars> {
    /// Ends the current word at the byte offset `end`. Returns `None` if there is no word.
    fn finish_word(&mut self, end: usize) -> Option<Token> {
        let start = self.word_start.take()?;
        // A trailing backslash, such as a line continuation, is not part of the word.
        let word = self.script[start..end].trim_end_matches('\\');
        (!word.is_empty()).then(|| Token { offset: start, value: expand(word, self.script, self.environment) })
    }
}

/// Expands `$NAME` and `${NAME}` in a word, and removes its quotes.
///
/// A variable becomes `UNRESOLVED` if it is unset or too long, or if the script may assign to it.
fn expand(word: &str, script: &str, environment: &Environment) -> String {
    let mut parts = word.split('$');
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let name_end = part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len());
        let braced = part.strip_prefix('{').and_then(|part| part.split_once('}'));
        let (name, rest) = braced.unwrap_or(part.split_at(name_end));
        let value = environment
            .get(name)
            .filter(|value| value.len() <= MAX_EXPANDED_VALUE_BYTES)
            .filter(|_| !script.contains(&format!("{name}=")));
        expanded.push_str(value.unwrap_or(UNRESOLVED));
        expanded.push_str(rest);
    }
    expanded.replace(['\'', '"'], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns one string for each command, with `|` between its words.
    fn tokenize(script: &str) -> Vec<String> {
        let environment = Environment::from_vars([("A".into(), "x y".into()), ("B".into(), "b".into())]);
        let join = |command: Vec<Token>| command.into_iter().map(|token| token.value).collect::<Vec<_>>().join("|");
        tokenize_script(script, &environment).map(join).collect()
    }

    #[test]
    fn splits_a_script_like_a_shell() {
        let cases: [(&str, &[&str]); 9] = [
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
        for (script, expected) in cases {
            assert_eq!(tokenize(script), expected, "{script}");
        }
    }

    #[test]
    fn no_combination_of_special_characters_panics() {
        let characters = ["'", "\"", "\\", "$", "(", ")", "{", "}", "`", "#", "ä", " ", "\n", ";", "a", "="];
        for first in characters {
            for second in characters {
                for third in characters {
                    tokenize(&[first, second, third, second, first].concat());
                }
            }
        }
    }
}
