//! Checks that the tables in `tests/fixtures/manifests/README.md` list the same `DKHA-` codes as the golden files.

use crate::{file_stem, manifest_files};
use std::collections::BTreeSet;
use std::path::Path;

#[test]
fn every_manifest_has_a_row_with_the_codes_of_its_golden_file() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    let read = |path: &Path| std::fs::read_to_string(path).expect("a readable file");
    let readme = read(&fixtures.join("manifests/README.md"));
    let mut problems = Vec::new();
    for file in manifest_files() {
        let name = file.file_name().expect("a file name").to_string_lossy().into_owned();
        let Some(row) = readme.lines().find(|line| line.starts_with(&format!("| `{name}` |"))) else {
            problems.push(format!("{name}: the README has no row for this file"));
            continue;
        };
        let last_column = row.rsplit('|').nth(1).unwrap_or_default();
        let documented = find_codes(last_column);
        let actual = find_codes(&read(&fixtures.join(format!("expected/{}.txt", file_stem(&file)))));
        let only_documented: Vec<_> = documented.difference(&actual).collect();
        let undocumented: Vec<_> = actual.difference(&documented).collect();
        if !(only_documented.is_empty() && undocumented.is_empty()) {
            problems.push(format!(
                "{name}: only in the README: {only_documented:?}; only in the golden file: {undocumented:?}"
            ));
        }
    }
    assert!(problems.is_empty(), "{} rows are wrong or missing:\n{}", problems.len(), problems.join("\n"));
}

fn find_codes(text: &str) -> BTreeSet<String> {
    text.match_indices("DKHA-").map(|(start, _)| text[start..].chars().take("DKHA-000".len()).collect()).collect()
}
