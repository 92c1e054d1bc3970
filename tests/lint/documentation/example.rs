//! Checks that the production guide and `deploy/example/production` agree with each other and with the program.

use std::process::Command;

use crate::{files, read};

const EXAMPLE_DIR: &str = "deploy/example/production";

fn without_indentation(text: &str) -> String {
    text.lines().map(str::trim_start).collect::<Vec<_>>().join("\n")
}

#[test]
fn the_guide_quotes_the_example() {
    let example = without_indentation(&files(EXAMPLE_DIR, ".yaml").into_iter().map(read).collect::<String>());
    let guide = read("docs/production.md");
    let blocks: Vec<_> = guide.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert!(blocks.len() > 5, "only {blocks:?}");
    for block in blocks {
        assert!(example.contains(&without_indentation(block)), "not in {EXAMPLE_DIR}:\n{block}");
    }
}

#[test]
fn the_generated_policies_are_up_to_date() {
    let file = read(format!("{EXAMPLE_DIR}/dkron-ha-policies.yaml"));
    let (comment, policies) = file.split_once('\n').expect("a first line");
    let (_, arguments) = comment.split_once(": dkron-ha ").expect("the command that wrote the file");
    let output = Command::new(env!("CARGO_BIN_EXE_dkron-ha")).args(arguments.split(' ')).output().expect("runs");
    assert_eq!(policies, String::from_utf8_lossy(&output.stdout));
}
