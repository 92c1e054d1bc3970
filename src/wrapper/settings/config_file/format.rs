//! Detects the format of a configuration file from its extension, as dkron does, and parses the file. Does no I/O.

use std::path::Path;

use serde_json::{Map, Value};

use super::values::Values;

/// The extensions that dkron recognises for its configuration file, in the order in which it searches for them.
pub const EXTENSIONS: [&str; 12] =
    ["json", "toml", "yaml", "yml", "properties", "props", "prop", "hcl", "tfvars", "dotenv", "env", "ini"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// `.yaml` or `.yml`.
    Yaml,
    Json,
    Toml,
    /// A format that dkron may read but the wrapper cannot parse, such as HCL.
    Unsupported,
    /// An extension that dkron does not recognise. dkron then behaves as if there were no file.
    Unrecognised,
}

impl Format {
    /// Detects the format from the extension, which is case-sensitive in dkron.
    pub fn from_path(path: &Path) -> Self {
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("yaml" | "yml") => Self::Yaml,
            Some("json") => Self::Json,
            Some("toml") => Self::Toml,
            Some(other) if EXTENSIONS.contains(&other) => Self::Unsupported,
            _ => Self::Unrecognised,
        }
    }

    /// Parses a file in this format. Like dkron, this uses only the first of several YAML documents.
    ///
    /// # Errors
    /// Returns the reason why the file cannot be parsed, for the log.
    pub fn parse(self, text: &str) -> Result<Map<String, Value>, &'static str> {
        let root = match self {
            Self::Yaml => {
                // Parse an unquoted `yes` in YAML as a string and not as a boolean, as dkron does.
                let options = serde_saphyr::options! { strict_booleans: true };
                let documents = serde_saphyr::from_multiple_with_options::<Value>(text, options);
                documents.ok().map(|documents| documents.into_iter().next().unwrap_or_default())
            }
            Self::Json => serde_json::from_str(text).ok(),
            Self::Toml => toml::from_str(text).ok(),
            Self::Unsupported => return Err("the wrapper only supports YAML, JSON and TOML files"),
            Self::Unrecognised => return Err("dkron does not recognise the file's extension"),
        };
        match root {
            Some(Value::Object(map)) => Ok(map),
            // An empty YAML file is a valid configuration that sets nothing.
            Some(Value::Null) if self == Self::Yaml => Ok(Map::new()),
            Some(_) => Err("the top level of the file is not a map"),
            None => Err("the file cannot be parsed"),
        }
    }

    /// Parses the top-level settings of a file in this format. If parsing fails, every setting is unknown.
    pub fn parse_values(self, text: &str) -> Values {
        self.parse(text).map_or_else(|_| Values::unknown(), Values::from)
    }
}
