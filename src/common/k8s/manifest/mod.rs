//! Parses YAML and JSON manifests the way kubectl reads them, and formats them the way kubectl prints them.
//!
//! There are two differences from kubectl: a `List` stays a single document, and keys keep their original order instead
//! of being sorted. This module works on strings and does no I/O.

mod yaml;

use std::borrow::Cow;

use serde_json::value::RawValue;
use serde_json::{Deserializer, Map, Value};
use serde_saphyr::budget::BudgetBreach;

const NO_BREAK_SPACE: char = '\u{a0}';

/// One Kubernetes object from a manifest file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    /// The object as JSON. JSON input is kept byte for byte. YAML input becomes compact JSON with the same key order.
    pub json: String,
    /// The format of the input.
    pub format: Format,
    /// The line of the file on which the object starts, counting from 1.
    pub line: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// YAML. This includes a JSON document in a file that is not entirely JSON.
    Yaml,
    /// A value in a file that contains only JSON values.
    Json,
}

/// Why a manifest file could not be parsed. The number in a variant is a line number.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("line {0}: the file is not valid UTF-8 or UTF-16; save it as UTF-8")]
    InvalidEncoding(usize),
    /// The manifest was copied from a Markdown page together with its code fence.
    #[error("line {0}: found a Markdown code fence; remove the lines that start with ```")]
    CodeFence(usize),
    /// The manifest was copied from a web page that uses non-breaking spaces.
    #[error(
        "line {0}: found a non-breaking space (U+00A0), which YAML does not treat as whitespace; use normal spaces"
    )]
    NoBreakSpace(usize),
    /// The input is neither YAML nor JSON, or it exceeds the parser's limits.
    #[error("{}", describe_yaml_error(.0))]
    Syntax(serde_saphyr::Error),
    #[error(
        "line {0}: the object is nested more than 127 levels deep, or has a number or an escape that is out of range"
    )]
    Unreadable(usize),
    /// The document is a scalar or a list.
    #[error("line {0}: the document is not a Kubernetes object; expected a map at the top level")]
    NotAnObject(usize),
}

/// Why JSON could not be converted to YAML.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error("not valid JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// The value cannot be represented in YAML.
    #[error(transparent)]
    Yaml(#[from] serde_saphyr::ser::Error),
}

/// Parses all objects of a file, in order. Skips documents that are empty, contain only comments, or are `null`.
///
/// # Errors
/// Returns the first problem in the file, with its position.
pub fn read(bytes: &[u8]) -> Result<Vec<Document>, ReadError> {
    let text = &*decode_text(bytes)?;
    let documents = match parse_json_stream(text) {
        // The split checks only the syntax. Whoever parses a document later relies on its success.
        Some(documents) => match documents.iter().find(|it| serde_json::from_str::<Value>(&it.json).is_err()) {
            Some(document) => return Err(ReadError::Unreadable(document.line)),
            None => documents,
        },
        None => yaml::parse(text).map_err(|error| explain_syntax_error(text, error))?,
    };
    // Look for non-breaking spaces even though parsing succeeded. A manifest that is indented with them can be valid
    // YAML, but with the wrong structure.
    if let Some(line) = find_line(text, has_no_break_space)
        && documents.iter().any(has_misparsed_keys)
    {
        return Err(ReadError::NoBreakSpace(line));
    }
    match documents.iter().find(|document| !document.json.starts_with('{')) {
        Some(document) => Err(ReadError::NotAnObject(document.line)),
        None => Ok(documents),
    }
}

/// Names a limit of the parser in words. Each is exceeded by one when the parser stops.
pub fn describe_yaml_error(error: &serde_saphyr::Error) -> String {
    let serde_saphyr::Error::Budget { breach, location } = error else { return error.to_string() };
    let problem = match breach {
        BudgetBreach::Depth { depth } => format!("is nested more than {} levels deep", depth - 1),
        BudgetBreach::Documents { documents } => format!("has more than {} documents; split it", documents - 1),
        BudgetBreach::Nodes { nodes } => format!("has more than {} keys and values; split it", nodes - 1),
        _ => "is too large, counting what its aliases repeat; split it".into(),
    };
    format!("line {}: the file {problem}", location.line())
}

/// Replaces a YAML syntax error with a more helpful one if the text shows a common copy-and-paste mistake.
fn explain_syntax_error(text: &str, error: serde_saphyr::Error) -> ReadError {
    if let Some(line) = find_line(text, |line| line.starts_with("```")) {
        ReadError::CodeFence(line)
    } else if let Some(line) = find_line(text, has_no_break_space) {
        ReadError::NoBreakSpace(line)
    } else {
        ReadError::Syntax(error)
    }
}

/// The number of the first line that matches `predicate`, counting from 1.
fn find_line(text: &str, predicate: fn(&str) -> bool) -> Option<usize> {
    text.lines().position(predicate).map(|index| index + 1)
}

/// Whether a line has a non-breaking space where YAML needs a normal one: as indentation, or after a colon.
fn has_no_break_space(line: &str) -> bool {
    line.starts_with(NO_BREAK_SPACE) || line.contains(":\u{a0}")
}

/// Whether nested keys ended up at the top level of an object because they were indented with non-breaking spaces.
fn has_misparsed_keys(document: &Document) -> bool {
    let object = serde_json::from_str::<Map<String, Value>>(&document.json).unwrap_or_default();
    object.contains_key("apiVersion") && object.keys().any(|key| key.starts_with(NO_BREAK_SPACE))
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which is how some editors save files.
///
/// # Errors
/// Returns [`ReadError::InvalidEncoding`] if the bytes are in neither encoding.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, ReadError> {
    let (text, _encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed {
        let line = find_line(&text, |line| line.contains(char::REPLACEMENT_CHARACTER));
        return Err(ReadError::InvalidEncoding(line.unwrap_or(1)));
    }
    Ok(text)
}

/// Splits a sequence of JSON values into documents, keeping their text. Returns `None` if any part is not JSON.
fn parse_json_stream(text: &str) -> Option<Vec<Document>> {
    let mut values = Deserializer::from_str(text).into_iter::<&RawValue>();
    let mut documents = Vec::new();
    let mut previous_start = 0;
    let mut line = 1;
    while let Some(value) = values.next() {
        let json = value.ok()?.get();
        let start = values.byte_offset() - json.len();
        line += text[previous_start..start].matches('\n').count();
        previous_start = start;
        documents.push(Document { json: json.to_owned(), format: Format::Json, line });
    }
    documents.retain(|document| document.json != "null");
    Some(documents)
}

/// Formats documents as one file: as a sequence of JSON values if all of them were read as JSON, and otherwise as YAML.
///
/// # Errors
/// See [`to_yaml`].
pub fn write(documents: &[Document]) -> Result<String, WriteError> {
    let json_texts = documents.iter().map(|document| document.json.as_str());
    if documents.iter().all(|document| document.format == Format::Json) {
        return Ok(json_texts.flat_map(|json| [json, "\n"]).collect());
    }
    Ok(json_texts.map(to_yaml).collect::<Result<Vec<_>, _>>()?.join("---\n"))
}

/// Converts one JSON value to a YAML document, without a `---` separator.
///
/// # Errors
/// Fails if `json` is invalid, or cannot be represented in YAML.
pub fn to_yaml(json: &str) -> Result<String, WriteError> {
    let value: Value = serde_json::from_str(json)?;
    let mut yaml = String::new();
    // Long strings are not folded, so that the output can be compared line by line.
    let options = serde_saphyr::ser_options! { folded_wrap_chars: usize::MAX };
    serde_saphyr::to_fmt_writer_with_options(&mut yaml, &value, options)?;
    Ok(yaml)
}
