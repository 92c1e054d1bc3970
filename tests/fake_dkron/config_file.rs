//! Finds and parses dkron's configuration file, which may be YAML, JSON or TOML.

use std::path::{Path, PathBuf};

use serde_json::{Map, Value};

/// Reads the file at `explicit_path`, or else the first `dkron.*` file in dkron's default directories.
///
/// Returns the file's path and its values. Top-level keys are converted to lower case, because dkron ignores their
/// case.
///
/// # Errors
/// Returns dkron's message if there is no usable file. dkron logs that message and continues with its defaults.
pub fn read(explicit_path: Option<&str>) -> Result<(PathBuf, Map<String, Value>), String> {
    let path = match explicit_path {
        Some(path) => PathBuf::from(path),
        None => find_default_file()?,
    };
    let text = std::fs::read_to_string(&path).map_err(|error| format!("open {}: {error}", path.display()))?;
    let values = match path.extension().and_then(|extension| extension.to_str()) {
        Some("yml" | "yaml") => parse_yaml(&text),
        Some("json") => serde_json::from_str(&text).map_err(|error| error.to_string()),
        Some("toml") => parse_toml(&text),
        other => Err(format!("Unsupported Config Type {:?}", other.unwrap_or_default())),
    }?;
    Ok((path, values.into_iter().map(|(key, value)| (key.to_lowercase(), value)).collect()))
}

fn find_default_file() -> Result<PathBuf, String> {
    let home = std::env::var("HOME").unwrap_or_default();
    let working_dir = std::env::current_dir().unwrap_or_default();
    let directories = [PathBuf::from("/etc/dkron"), Path::new(&home).join(".dkron"), working_dir.join("config")];
    for directory in &directories {
        for extension in ["json", "toml", "yaml", "yml"] {
            let path = directory.join(format!("dkron.{extension}"));
            if path.is_file() {
                return Ok(path);
            }
        }
    }
    let searched: Vec<String> = directories.iter().map(|directory| directory.display().to_string()).collect();
    Err(format!("Config File \"dkron\" Not Found in \"[{}]\"", searched.join(" ")))
}

fn parse_yaml(text: &str) -> Result<Map<String, Value>, String> {
    let options = serde_saphyr::options! { strict_booleans: true };
    let documents = serde_saphyr::from_multiple_with_options::<Map<String, Value>>(text, options);
    Ok(documents.map_err(|error| format!("While parsing config: {error}"))?.into_iter().next().unwrap_or_default())
}

/// Parses the subset of TOML that dkron's configuration needs: one-line `key = value` pairs, and tables of them.
fn parse_toml(text: &str) -> Result<Map<String, Value>, String> {
    let mut values = Map::new();
    let mut current_table = None;
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            current_table = Some(name.trim().to_owned());
            continue;
        }
        let (key, value) = line.split_once('=').ok_or_else(|| format!("While parsing config: toml: {line}"))?;
        let key = key.trim().trim_matches('"').to_owned();
        let value = parse_toml_value(value.trim())?;
        match &current_table {
            None => values.insert(key, value),
            Some(name) => {
                let table = values.entry(name).or_insert_with(|| Value::Object(Map::new()));
                table.as_object_mut().and_then(|table| table.insert(key, value))
            }
        };
    }
    Ok(values)
}

/// Parses a string in single or double quotes, a number, a boolean or an array. A trailing comment is ignored.
fn parse_toml_value(text: &str) -> Result<Value, String> {
    let literal: String = match text.chars().next() {
        Some('\'') => return Ok(Value::from(text[1..].split('\'').next().unwrap_or_default())),
        Some('"' | '[') => text.to_owned(),
        _ => text.split('#').next().unwrap_or_default().trim().to_owned(),
    };
    // Parse the TOML value as JSON. An array has to be converted first, because TOML allows single quotes and a
    // trailing comma in it.
    let json = if literal.starts_with('[') { literal.replace('\'', "\"").replace(",]", "]") } else { literal };
    // Reading only the first JSON value skips a comment that follows a string or an array.
    let first_value = serde_json::Deserializer::from_str(&json).into_iter::<Value>().next();
    first_value.and_then(Result::ok).ok_or_else(|| format!("While parsing config: toml: {text}"))
}
