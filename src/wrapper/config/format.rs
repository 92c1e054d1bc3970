//! How a configuration file is written, told by the end of its name, as dkron does.

use std::path::Path;

use serde_json::{Map, Value};

use super::values::Values;

/// Ends of names that dkron knows, in the order in which it looks for them.
pub const EXTENSIONS: [&str; 12] =
    ["json", "toml", "yaml", "yml", "properties", "props", "prop", "hcl", "tfvars", "dotenv", "env", "ini"];

/// How a file is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// `.yaml`, `.yml`.
    Yaml,
    /// `.json`.
    Json,
    /// `.toml`.
    Toml,
    /// Another one that dkron may read.
    Foreign,
    /// None that dkron knows: it goes on as if there were no file.
    None,
}

impl Format {
    /// The format of a file with this name. dkron tells capital and small letters apart here.
    pub fn of(path: &Path) -> Self {
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("yaml" | "yml") => Self::Yaml,
            Some("json") => Self::Json,
            Some("toml") => Self::Toml,
            Some(other) if EXTENSIONS.contains(&other) => Self::Foreign,
            _ => Self::None,
        }
    }

    /// What a text of this format says. Of several documents dkron reads the first.
    ///
    /// # Errors
    /// Nobody can know what it says, for this reason.
    pub fn read(self, text: &str) -> Result<Map<String, Value>, &'static str> {
        let read = match self {
            Self::Yaml => {
                // `yes` is a text to dkron.
                let options = serde_saphyr::options! { strict_booleans: true };
                let documents = serde_saphyr::from_multiple_with_options::<Value>(text, options);
                documents.ok().map(|documents| documents.into_iter().next().unwrap_or_default())
            }
            Self::Json => serde_json::from_str(text).ok(),
            Self::Toml => toml::from_str(text).ok(),
            Self::Foreign => return Err("only YAML, JSON and TOML are read"),
            Self::None => return Err("dkron does not read such a file"),
        };
        match read {
            Some(Value::Object(map)) => Ok(map),
            Some(Value::Null) if self == Self::Yaml => Ok(Map::new()),
            Some(_) => Err("its root is no mapping"),
            None => Err("it is not understood"),
        }
    }

    /// The same for who wants to know what dkron is told; nothing is known of a text that cannot be read.
    pub fn values(self, text: &str) -> Values {
        self.read(text).map_or_else(|_| Values::unread(), Values::from)
    }
}
