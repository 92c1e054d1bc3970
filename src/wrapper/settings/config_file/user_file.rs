//! Finds and reads the user's configuration file in the same way as dkron.

use std::fs;
use std::path::{Path, PathBuf};

use super::format::Format;
use super::search::find_config_file;
use super::values::Values;
use crate::common::dkron_args::FlagValue;

/// The wrapper does not read a configuration file that is larger than this.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The configuration file that dkron would read, as far as the wrapper can determine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserFile {
    /// The path, which need not exist. `None` if the search found no file, or if the path cannot be determined.
    pub path: Option<PathBuf>,
    pub content: Content,
    /// The top-level settings that were parsed from `content`.
    pub values: Values,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// There is no file that dkron can read, so dkron uses its defaults.
    Absent,
    Text(Format, String),
    /// dkron may be able to read the file, but the wrapper cannot, for the given reason.
    Unknown(&'static str),
}

impl UserFile {
    /// Finds and reads the file. `config_flag` is the value of `--config`, and `home` is the value of `$HOME`. Relative
    /// paths start at `working_dir`.
    pub fn load(config_flag: FlagValue<'_>, home: Option<&str>, working_dir: &Path) -> Self {
        let path = match config_flag {
            FlagValue::Unknown => return Self::unknown(None, "the wrapper cannot determine the value of --config"),
            FlagValue::Known(path) if !path.is_empty() => Some(PathBuf::from(path)),
            FlagValue::Known(_) | FlagValue::Absent => {
                find_config_file(home, |path| Self::is_file(&working_dir.join(path)))
            }
        };
        let Some(path) = path.map(|path| working_dir.join(path)) else { return Self::absent(None) };
        match fs::metadata(&path) {
            Ok(metadata) if metadata.len() > MAX_FILE_BYTES => {
                return Self::unknown(Some(path), "the file is larger than 1 MiB");
            }
            Ok(metadata) if metadata.is_file() => {}
            // The path is inaccessible or not a regular file, so dkron cannot read it either. dkron only logs that at
            // info level, and uses its defaults.
            _ => return Self::absent(Some(path)),
        }
        let format = Format::from_path(&path);
        if format == Format::Unrecognised {
            return Self::absent(Some(path));
        }
        let Ok(bytes) = fs::read(&path) else { return Self::absent(Some(path)) };
        let Ok(text) = String::from_utf8(bytes) else { return Self::unknown(Some(path), "the file is not UTF-8") };
        let values = format.parse_values(&text);
        Self { path: Some(path), content: Content::Text(format, text), values }
    }

    fn is_file(path: &Path) -> bool {
        path.metadata().is_ok_and(|metadata| !metadata.is_dir())
    }

    fn absent(path: Option<PathBuf>) -> Self {
        Self { path, content: Content::Absent, values: Values::default() }
    }

    fn unknown(path: Option<PathBuf>, reason: &'static str) -> Self {
        Self { path, content: Content::Unknown(reason), values: Values::unknown() }
    }
}
