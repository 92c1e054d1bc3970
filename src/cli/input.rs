//! Reads the files and directories that `--filename` names, or standard input.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use crate::common::k8s::manifest::{self, Document};

pub const MANIFEST_EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// An export of 50,000 ordinary jobs fits. Parsing takes over ten times this much memory.
const MAX_INPUT_MIB: u64 = 48;

/// Reads all documents from the files and directories, in order.
pub fn read_documents(paths: &[PathBuf]) -> anyhow::Result<Vec<Document>> {
    let mut documents = Vec::new();
    for input in read_inputs(paths)? {
        documents.extend(manifest::read(&input.bytes).context(input.name)?);
    }
    Ok(documents)
}

/// Reads the files, and those in the directories, in order.
pub fn read_inputs(paths: &[PathBuf]) -> anyhow::Result<Vec<InputFile>> {
    let mut inputs = Vec::new();
    for path in paths {
        let files =
            if path.is_dir() { list_manifests(path).with_context(|| input_name(path))? } else { vec![path.clone()] };
        for file in files {
            inputs.push(read_input(&file)?);
        }
    }
    Ok(inputs)
}

/// Like kubectl, takes the YAML and JSON files in the order of their names, and leaves out subdirectories.
pub fn list_manifests(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|file| {
        file.is_file()
            && file.extension().is_some_and(|extension| MANIFEST_EXTENSIONS.iter().any(|it| extension == *it))
    });
    files.sort();
    Ok(files)
}

pub fn input_name(path: &Path) -> String {
    if path.as_os_str() == "-" { "standard input".into() } else { path.display().to_string() }
}

/// The contents of a `--filename` argument.
pub struct InputFile {
    /// The name to use in error messages.
    pub name: String,
    pub bytes: Vec<u8>,
}

/// Reads a file, or stdin if the path is `-`.
pub fn read_input(file: &Path) -> anyhow::Result<InputFile> {
    let name = input_name(file);
    let source: Box<dyn Read> = if file.as_os_str() == "-" {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(file).with_context(|| name.clone())?)
    };
    // Read one byte more than is allowed. If that uses up the limit, the input is too large.
    let mut limited = source.take(MAX_INPUT_MIB * 1024 * 1024 + 1);
    let mut bytes = Vec::new();
    limited.read_to_end(&mut bytes).with_context(|| name.clone())?;
    ensure!(limited.limit() > 0, "{name}: the input is over the limit of {MAX_INPUT_MIB} MiB");
    Ok(InputFile { name, bytes })
}
