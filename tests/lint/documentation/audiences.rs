//! Checks that a user never needs a page for contributors, and that both sets of pages stay short.

use std::path::PathBuf;

use test_support::source;

use crate::{files, read, root};

/// The pages in `docs/internals`, the two that lead to them, and one whose text is in the source.
const CONTRIBUTORS_PAGES: [&str; 8] = [
    "interfaces.md",
    "lifecycle.md",
    "shutdown.md",
    "sidecar.md",
    "wrapper.md",
    "architecture.md",
    "CONTRIBUTING.md",
    "controller.md",
];

pub fn names_a_contributors_page(text: &str) -> bool {
    text.contains("internals/") || CONTRIBUTORS_PAGES.iter().any(|page| text.contains(page))
}

/// The pages for users, except for the README and the changelog.
fn manual() -> Vec<PathBuf> {
    let mut pages = files("docs", ".md");
    pages.retain(|page| !names_a_contributors_page(&page.strip_prefix(root()).expect("a page").to_string_lossy()));
    pages.push(root().join("SECURITY.md"));
    pages
}

/// Markdown's own signs, such as the bars of a table, are not words.
fn count_words(pages: &[PathBuf]) -> usize {
    let text: String = pages.iter().map(read).collect();
    let lines = text.lines().filter(|line| !line.starts_with("<!--"));
    lines.flat_map(str::split_whitespace).filter(|word| word.contains(char::is_alphanumeric)).count()
}

#[test]
fn no_page_help_text_or_manifest_names_a_contributors_page() {
    let changelog = vec![root().join("CHANGELOG.md")];
    for file in [manual(), changelog, files("docs/help", ".txt"), files("deploy", "")].concat() {
        let text = read(&file);
        assert_eq!(text.lines().find(|line| names_a_contributors_page(line)), None, "in {}", file.display());
    }
    let readme = read("README.md");
    let (for_users, _) = readme.split_once("\n## Tests\n").expect("the section for contributors");
    assert_eq!(for_users.lines().find(|line| names_a_contributors_page(line)), None, "in README.md");
}

#[test]
fn no_message_names_a_contributors_page() {
    for module in source::modules(root()) {
        assert_eq!(module.strings.iter().find(|text| names_a_contributors_page(text)), None, "in {}", module.name);
    }
}

#[test]
fn both_sets_of_pages_stay_short() {
    let mut manual = manual();
    manual.retain(|page| !page.ends_with("codes.md"));
    let words = count_words(&manual);
    assert!(words < 24_000, "the manual has {words} words");

    let words = count_words(&[files("docs/internals", ".md"), vec![root().join("docs/architecture.md")]].concat());
    assert!(words <= 10_000, "the pages for contributors have {words} words");
}
