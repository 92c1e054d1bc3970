//! Reads the job files that `--filename` names.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};

use crate::cli::input::{InputFile, MANIFEST_EXTENSIONS, input_name, list_manifests, read_inputs};
use crate::cli::terminal::output::stderr;
use crate::cli::terminal::text_wrap::printable;
use crate::common::diagnostics::JOB_FILE_INVALID;
use crate::common::job_error::JobError;
use crate::common::k8s::manifest;
use crate::common::text::count_of;
use crate::job_definitions::files::check::Mistake;
use crate::job_definitions::files::file::{self, FileJob};
use crate::job_definitions::list::RUNTIME_FIELDS;

const MAX_SHOWN_MISTAKES: usize = 30;

/// Reads the jobs as they are written, for `jobs restore`.
pub fn read(paths: &[PathBuf]) -> anyhow::Result<Vec<FileJob>> {
    let mut jobs = Vec::new();
    for input in read_inputs(paths)? {
        jobs.extend(parse(&input)?);
    }
    Ok(jobs)
}

/// Reads the jobs that a cluster should have. A prune would delete the jobs of an input that is skipped or has lost its
/// contents.
pub fn read_wanted(paths: &[PathBuf], prunes: bool) -> anyhow::Result<Vec<FileJob>> {
    if prunes {
        ensure_nothing_is_skipped(paths)?;
    }
    let mut jobs = Vec::new();
    for input in read_inputs(paths)? {
        let found = parse(&input)?;
        let name = printable(&input.name);
        let fix = "to prune its jobs, remove it, but delete an owner's last jobs in dkron";
        ensure!(!prunes || !found.is_empty(), "{name}: the input has no job; {fix}");
        jobs.extend(found);
    }
    ensure!(!jobs.is_empty(), "the input has no job");
    for job in &mut jobs {
        job.fields = file::without_marks(std::mem::take(&mut job.fields));
        job.fields.retain(|key, _| !RUNTIME_FIELDS.contains(&key.as_str()));
    }
    Ok(jobs)
}

fn parse(input: &InputFile) -> anyhow::Result<Vec<FileJob>> {
    let text = manifest::decode_text(&input.bytes).with_context(|| input.name.clone())?;
    let invalid = |cause| JobError::new(JOB_FILE_INVALID, printable(&format!("{}: {cause}", input.name)));
    Ok(file::parse(&input.name, &text).map_err(invalid)?)
}

/// Fails if a directory among `paths` has no file of jobs, or has one that is not read, as in a subdirectory.
fn ensure_nothing_is_skipped(paths: &[PathBuf]) -> anyhow::Result<()> {
    let (mut directories, mut read) = (Vec::new(), BTreeSet::new());
    for path in paths.iter().filter(|path| path.exists()) {
        let files = if path.is_dir() { list_manifests(path)? } else { vec![path.clone()] };
        ensure!(!files.is_empty(), "{}: the input has no file of jobs", printable(&input_name(path)));
        // A pipe has no path of its own.
        read.extend(files.iter().filter_map(|file| file.canonicalize().ok()));
        directories.extend(path.is_dir().then(|| path.clone()));
    }
    ensure_no_unread_file(directories, &read)
}

/// Searches the `directories` at every depth, except for hidden entries. Fails at a YAML or JSON file that is not among
/// the canonical paths in `read`.
fn ensure_no_unread_file(mut directories: Vec<PathBuf>, read: &BTreeSet<PathBuf>) -> anyhow::Result<()> {
    // Symbolic links can form a cycle.
    let mut visited = BTreeSet::new();
    while let Some(directory) = directories.pop() {
        if !visited.insert(directory.canonicalize()?) {
            continue;
        }
        for entry in directory.read_dir().with_context(|| input_name(&directory))? {
            let path = entry?.path();
            if path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")) {
                continue;
            }
            let (name, parent) = (printable(&input_name(&path)), printable(&input_name(&directory)));
            let target = path.canonicalize().with_context(|| format!("--prune cannot follow the link {name}"))?;
            if target.is_dir() {
                directories.push(path);
            } else if !read.contains(&target) {
                let extension = path.extension().unwrap_or_default();
                ensure!(
                    !MANIFEST_EXTENSIONS.iter().any(|it| extension == *it),
                    "--prune would delete the jobs of {parent}, because subdirectories are not read; add `-f \
                     {parent}`, or name the files"
                );
                ensure!(
                    !MANIFEST_EXTENSIONS.iter().any(|it| extension.eq_ignore_ascii_case(it)),
                    "--prune would delete the jobs of {name}, which is not read; write its extension in lower case"
                );
            }
        }
    }
    Ok(())
}

pub fn ensure_no_mistakes(mistakes: &[Mistake]) -> anyhow::Result<()> {
    let lines: Vec<_> = mistakes.iter().take(MAX_SHOWN_MISTAKES).map(|it| printable(&it.to_string())).collect();
    let problem = JobError::new(JOB_FILE_INVALID, format!("found {}", count_of(mistakes.len(), "mistake")));
    ensure!(mistakes.is_empty(), "{problem}\n  {}", lines.join("\n  "));
    Ok(())
}

/// Prints the warnings. With `is_strict`, fails if there are any.
pub fn report_warnings(warnings: &[Mistake], is_strict: bool) -> anyhow::Result<()> {
    for warning in warnings.iter().take(MAX_SHOWN_MISTAKES) {
        writeln!(stderr(), "Warning: {}", printable(&warning.to_string()))?;
    }
    let found = format!("found {}", count_of(warnings.len(), "warning"));
    ensure!(!is_strict || warnings.is_empty(), JobError::new(JOB_FILE_INVALID, format!("{found}, with --strict")));
    if warnings.len() > MAX_SHOWN_MISTAKES {
        writeln!(stderr(), "Warning: {found} in all")?;
    }
    Ok(())
}
