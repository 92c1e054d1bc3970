//! Reads the job files that `--filename` names.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};

use crate::cli::input::{list_manifests, read_inputs};
use crate::cli::terminal::text_wrap::printable;
use crate::common::diagnostics::JOB_FILE_INVALID;
use crate::common::job_error::JobError;
use crate::common::k8s::manifest;
use crate::common::text::count_of;
use crate::job_backup::check::Mistake;
use crate::job_backup::file::{self, FileJob};

const MAX_SHOWN_MISTAKES: usize = 30;

pub fn read(paths: &[PathBuf]) -> anyhow::Result<Vec<FileJob>> {
    let mut jobs = Vec::new();
    for input in read_inputs(paths)? {
        let text = manifest::decode_text(&input.bytes).with_context(|| input.name.clone())?;
        let invalid = |cause| JobError::new(JOB_FILE_INVALID, printable(&format!("{}: {cause}", input.name)));
        jobs.extend(file::parse(&input.name, &text).map_err(invalid)?);
    }
    Ok(jobs)
}

/// A file that was moved into a subdirectory is not read, and would get its jobs pruned.
pub fn ensure_no_skipped_directory(paths: &[PathBuf]) -> anyhow::Result<()> {
    let mut left: Vec<_> = paths.iter().filter(|path| path.is_dir()).cloned().collect();
    while let Some(directory) = left.pop() {
        let name = directory.display();
        ensure!(
            paths.contains(&directory) || list_manifests(&directory)?.iter().all(|file| paths.contains(file)),
            "--prune would delete the jobs of {name}, because subdirectories are not read; add `-f {name}`, or name the files"
        );
        for entry in directory.read_dir()? {
            let entry = entry?;
            if entry.file_type()?.is_dir() && !entry.file_name().as_encoded_bytes().starts_with(b".") {
                left.push(entry.path());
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
