//! Formats job names and counts for messages.

/// The number of job names that a message lists.
const MAX_NAMES_IN_MESSAGE: usize = 10;

/// The length at which a job name is cut in a message, so that ten names fit into an Event.
const MAX_NAME_BYTES: usize = 60;

/// Lists the first few `names` for a message, and says how many more there are.
pub fn list_names<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let shorten = |name: &str| {
        let shown = name.char_indices().take_while(|(offset, _)| *offset < MAX_NAME_BYTES);
        let shown: String = shown.map(|(_, character)| character).collect();
        shown.replace(char::is_control, "") + if shown.len() < name.len() { "..." } else { "" }
    };
    let mut names = names.into_iter();
    let listed = names.by_ref().take(MAX_NAMES_IN_MESSAGE).map(shorten).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

/// Formats a count with its noun, such as `1 job` or `3 jobs`.
pub fn count_of(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_names_is_capped_and_has_no_control_characters() {
        assert_eq!(list_names(["a", "b\u{1b}[2J"]), "a, b[2J");
        let long_name = "ü".repeat(500);
        let text = list_names([long_name.as_str(); 25]);
        assert!(text.ends_with("ü... and 15 more") && text.len() < 700, "{text}");
    }
}
