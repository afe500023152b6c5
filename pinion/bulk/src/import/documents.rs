//! Reads the JSON documents of `--key-field`. One field is the key, and the value is the whole
//! document as it is written.

use super::fields::{Field, Fields, is_document, string};
use super::json::refuse_table_options;
use super::objects::{OBJECT_BYTES_MAX, Objects};
use crate::options::file::{ExtraCells, FileArguments};
use crate::rows::{Record, RecordSource, checked_key};
use anyhow::{Context as _, Error, bail, ensure};
use pinion_console::lines::{ZERO_BYTE, decoded};
use pinion_console::size::Size;
use pinion_console::text::{Notation, excerpt, printable};
use serde::de::IgnoredAny;
use std::io::Read;

/// The fields in which the Extended JSON of MongoDB wraps an id.
const WRAPPERS: [&str; 4] = ["$oid", "$uuid", "$numberInt", "$numberLong"];
/// Fields that a message lists at most.
const LISTED_MAX: usize = 10;

/// The pairs of a file of documents.
pub(super) struct Documents {
    objects: Objects,
    key_field: String,
    /// `None` if a key is its field's text. Pinion writes no documents, so that is the default.
    notation: Option<Notation>,
    count: u64,
}

impl Documents {
    pub(super) fn new(
        input: impl Read + 'static,
        options: &FileArguments,
        key_field: &str,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        refuse_table_options(options)?;
        ensure!(
            options.extra_cells != Some(ExtraCells::Ignore),
            "--key-field stores each document whole, so --extra-cells ignore leaves nothing out"
        );
        let mut objects = Objects::new(decoded(input), options.name());
        objects
            .skip_lines(options.skip_lines)
            .with_context(|| format!("cannot read {}", options.name()))?;
        let notation = (options.escapes || matches!(notation, Notation::Hex)).then_some(notation);
        Ok(Self { objects, key_field: key_field.to_owned(), notation, count: 0 })
    }

    fn key(&self, document: &[u8]) -> anyhow::Result<Vec<u8>> {
        let document = str::from_utf8(document)?;
        let name = || excerpt(self.key_field.as_bytes());
        let Some(spelling) = find(document, &self.key_field)? else {
            bail!("there is no field {}{}", name(), advice(document));
        };
        let spelling = unwrapped(spelling).unwrap_or(spelling);
        let text = if spelling.starts_with('"') {
            let text = string(spelling).map(String::from);
            text.with_context(|| format!("the field {} has half of a surrogate pair", name()))?
        } else {
            ensure!(
                spelling != "null" && !is_document(spelling),
                "the field {} is {}, but a key is a string, a whole number or a boolean",
                name(),
                excerpt(spelling.as_bytes())
            );
            spelling.to_owned()
        };
        checked_key(match self.notation {
            Some(notation) => notation.field(text.as_bytes())?,
            None => text.into_bytes(),
        })
    }
}

impl RecordSource for Documents {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        let Some((line, document)) = self.objects.read()? else { return Ok(None) };
        self.count += 1;
        let location = || format!("{}: document {}", self.objects.location(line), self.count);
        let key = self.key(&document);
        let key = key.map_err(|error| malformation(&document, line).map_or(error, Error::msg));
        let key = key.with_context(location)?;
        Ok(Some((line, Record::new(key, document))))
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        Ok(())
    }
}

/// The field with this name. If there is none, a dot in the name leads into an inner object.
fn find<'a>(object: &'a str, path: &str) -> anyhow::Result<Option<&'a str>> {
    let mut found = None;
    for field in Fields::new(object) {
        let Field { name, value } = field?;
        if name == path {
            let is_first = found.replace(value).is_none();
            ensure!(is_first, "the field {} is repeated", excerpt(path.as_bytes()));
        }
    }
    let (None, Some((outer, rest))) = (found, path.split_once('.')) else { return Ok(found) };
    let inner = find(object, outer)?.filter(|inner| inner.starts_with('{'));
    inner.map_or(Ok(None), |inner| find(inner, rest))
}

/// The id within an object that has only one of the [`WRAPPERS`].
fn unwrapped(spelling: &str) -> Option<&str> {
    if !spelling.starts_with('{') {
        return None;
    }
    let mut fields = Fields::new(spelling);
    let Field { name, value } = fields.next()?.ok()?;
    (WRAPPERS.contains(&&*name) && fields.next().is_none()).then_some(value)
}

/// The end of the message for a document without the key's field.
fn advice(document: &str) -> String {
    let fields = || Fields::new(document).flatten();
    let names = fields().take(LISTED_MAX).map(|field| excerpt(field.name.as_bytes()));
    let names: Vec<_> = names.collect();
    if names.is_empty() {
        return String::new();
    }
    let mut advice = format!("; the document has {}", names.join(", "));
    if fields().nth(LISTED_MAX).is_some() {
        advice.push_str(" and more");
    }
    let mut arrays = fields().filter_map(|field| field.value.strip_prefix('['));
    if arrays.any(|elements| elements.trim_start().starts_with('{')) {
        advice.push_str("; if a field holds the documents, `jq .FIELD` takes them out");
    }
    advice
}

/// Why the document that begins on this line cannot be read; `None` if it is valid JSON.
fn malformation(document: &[u8], line: u64) -> Option<String> {
    Some(match serde_json::from_slice::<IgnoredAny>(document) {
        _ if document.contains(&0) => ZERO_BYTE.to_owned(),
        Err(error) if !error.is_eof() => {
            let position = format!(" at line {} column {}", error.line(), error.column());
            let cause = printable(error.to_string().replace(&position, "").as_bytes());
            let line = line + error.line() as u64 - 1;
            format!("{} is not valid JSON: {cause} on line {line}", excerpt(document))
        }
        _ if document.len() > OBJECT_BYTES_MAX => {
            format!("no store takes a value of more than {}", Size(OBJECT_BYTES_MAX as u64))
        }
        Err(_) => "the file is cut: it ends within the document".to_owned(),
        Ok(_) if str::from_utf8(document).is_ok() => return None,
        Ok(_) => "the text is not UTF-8; save the file as UTF-8".to_owned(),
    })
}
