//! YAML and JSON files, read as kubectl reads them and written as it prints them. Text in, text out.
//!
//! | module | what it is |
//! | --- | --- |
//! | `yaml` | YAML's values as Go sends them to an API server |
//!
//! A `List` stays one document, and keys keep the author's order; kubectl sorts them.

mod yaml;

use std::borrow::Cow;

use serde_json::value::RawValue;
use serde_json::{Deserializer, Map, Value};

/// One object of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    /// The object as JSON text. What was written as JSON is the author's own text, byte for byte;
    /// what was written as YAML has no white space and its keys in the author's order.
    pub json: String,
    /// How it was written.
    pub format: Format,
    /// The line of the file where the object begins, from 1.
    pub line: usize,
}

/// How a document was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// As YAML, or as JSON in a file that is not JSON throughout.
    Yaml,
    /// In a file of nothing but JSON values.
    Json,
}

/// Why a file could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// Some bytes are no UTF-8.
    #[error("line {0}: this is neither UTF-8 nor UTF-16 text: save it as UTF-8")]
    NotUtf8(usize),
    /// It was copied with the marks around an example.
    #[error("line {0}: a fence of Markdown is no part of a manifest: leave out the lines that begin with ```")]
    Fence(usize),
    /// It was copied from a page that has other spaces.
    #[error("line {0}: YAML takes a non-breaking space (U+00A0) for a letter: replace these by usual ones")]
    NoBreakSpace(usize),
    /// It is neither YAML nor JSON, or not within the reader's bounds.
    #[error(transparent)]
    Syntax(#[from] serde_saphyr::Error),
    /// The document on that line is a scalar or a list.
    #[error("line {0}: a Kubernetes object is a map, and this document is none")]
    NotAnObject(usize),
}

/// Why JSON text could not be written as YAML.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The text is no JSON.
    #[error("not valid JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// YAML cannot say it.
    #[error(transparent)]
    Yaml(#[from] serde_saphyr::ser::Error),
}

/// Every object of a file, in order. Documents that are empty, only comments, or `null` are left out.
///
/// # Errors
/// The first thing in the text that cannot be read, with its place.
pub fn read(text: &[u8]) -> Result<Vec<Document>, ReadError> {
    let text = &*decoded(text)?;
    let line = |is_it: fn(&str) -> bool| text.lines().position(is_it).map(|before| before + 1);
    let documents = json(text).map_or_else(|| yaml::read(text), Ok).map_err(|error| {
        let fence = line(|line| line.starts_with("```")).map(ReadError::Fence);
        fence.or_else(|| line(has_odd_space).map(ReadError::NoBreakSpace)).unwrap_or(ReadError::Syntax(error))
    })?;
    if let Some(line) = line(has_odd_space).filter(|_| documents.iter().any(has_odd_keys)) {
        return Err(ReadError::NoBreakSpace(line));
    }
    match documents.iter().find(|document| !document.json.starts_with('{')) {
        Some(document) => Err(ReadError::NotAnObject(document.line)),
        None => Ok(documents),
    }
}

/// A non-breaking space where a page had a usual one: before or after a key.
fn has_odd_space(line: &str) -> bool {
    line.starts_with('\u{a0}') || line.contains(":\u{a0}")
}

/// An object whose members stand beside it, because of such spaces.
fn has_odd_keys(document: &Document) -> bool {
    let members = serde_json::from_str::<Map<String, Value>>(&document.json).unwrap_or_default();
    members.contains_key("apiVersion") && members.keys().any(|name| name.starts_with('\u{a0}'))
}

/// UTF-8, or UTF-16 with its mark, as some editors save a file.
///
/// # Errors
/// It is neither.
pub fn decoded(text: &[u8]) -> Result<Cow<'_, str>, ReadError> {
    let units =
        |of: fn([u8; 2]) -> u16| text.chunks_exact(2).skip(1).map(|pair| of([pair[0], pair[1]])).collect::<Vec<_>>();
    let sixteen = match text {
        [0xff, 0xfe, ..] => String::from_utf16(&units(u16::from_le_bytes)).ok(),
        [0xfe, 0xff, ..] => String::from_utf16(&units(u16::from_be_bytes)).ok(),
        _ => None,
    };
    sixteen.map_or_else(|| std::str::from_utf8(text).map(Cow::Borrowed), |text| Ok(Cow::Owned(text))).map_err(|error| {
        let before = text.iter().take(error.valid_up_to());
        ReadError::NotUtf8(before.filter(|byte| **byte == b'\n').count() + 1)
    })
}

/// The values of a file that is JSON throughout, in the author's own text.
fn json(text: &str) -> Option<Vec<Document>> {
    let mut values = Deserializer::from_str(text).into_iter::<&RawValue>();
    let (mut documents, mut counted, mut line) = (Vec::new(), 0, 1);
    while let Some(value) = values.next() {
        let json = value.ok()?.get();
        let begin = values.byte_offset() - json.len();
        line += text[counted..begin].matches('\n').count();
        counted = begin;
        documents.push(Document { json: json.to_owned(), format: Format::Json, line });
    }
    documents.retain(|document| document.json != "null");
    Some(documents)
}

/// Writes a file as it was read: the JSON texts, one after the other, when all came as JSON, else YAML documents.
///
/// # Errors
/// As [`to_yaml`].
pub fn write(documents: &[Document]) -> Result<String, WriteError> {
    let texts = documents.iter().map(|document| document.json.as_str());
    if documents.iter().all(|document| document.format == Format::Json) {
        return Ok(texts.flat_map(|text| [text, "\n"]).collect());
    }
    Ok(texts.map(to_yaml).collect::<Result<Vec<_>, _>>()?.join("---\n"))
}

/// Writes one JSON value as a YAML document without a `---`.
///
/// # Errors
/// Text that is no JSON, or that YAML cannot say.
pub fn to_yaml(json: &str) -> Result<String, WriteError> {
    let value: Value = serde_json::from_str(json)?;
    let mut yaml = String::new();
    // Lines as long as their texts: a folded one could not be compared.
    let options = serde_saphyr::ser_options! { folded_wrap_chars: usize::MAX };
    serde_saphyr::to_fmt_writer_with_options(&mut yaml, &value, options)?;
    Ok(yaml)
}
