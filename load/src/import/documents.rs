//! Reads the JSON documents of `--key-field`. One field is the key, and the value is the whole
//! document as it is written.

use super::json::{Json, refuse_table_options, spelled_fields};
use super::objects::{OBJECT_BYTES_MAX, Objects};
use crate::options::file::FileArguments;
use crate::rows::{Record, Records, checked_key};
use anyhow::{Context as _, bail, ensure};
use pinion_common::size::Size;
use pinion_common::text::{Notation, excerpt, printable};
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
        let mut objects = Objects::new(super::text::open(input, &options.name())?, options.name());
        objects.skip_lines(options.skip_lines)?;
        let notation = (options.escapes || matches!(notation, Notation::Hex)).then_some(notation);
        Ok(Self { objects, key_field: key_field.to_owned(), notation, count: 0 })
    }

    fn key(&self, document: &[u8], line: u64) -> anyhow::Result<Vec<u8>> {
        let fields = str::from_utf8(document).ok().and_then(spelled_fields);
        let fields = fields.with_context(|| malformation(document, line))?;
        let name = || excerpt(self.key_field.as_bytes());
        let Some(mut spelling) = find(&fields, &self.key_field)? else {
            bail!("there is no field {}{}", name(), advice(&fields));
        };
        if let Some([(wrapper, id)]) = spelled_fields(spelling).as_deref()
            && WRAPPERS.contains(&wrapper.as_str())
        {
            spelling = id;
        }
        let text = if spelling.starts_with('"') {
            let text = serde_json::from_str(spelling).ok();
            text.with_context(|| format!("the field {} has half of a surrogate pair", name()))?
        } else {
            ensure!(
                spelling != "null" && !Json::Other(spelling).is_document(),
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

impl Records for Documents {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        let Some((line, document)) = self.objects.read()? else { return Ok(None) };
        self.count += 1;
        let place = || format!("{}: document {}", self.objects.place(line), self.count);
        let key = self.key(&document, line).with_context(place)?;
        Ok(Some((line, Record::new(key, document))))
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        Ok(())
    }
}

/// The field with this name. If there is none, a dot in the name leads into an inner object.
fn find<'a>(fields: &[(String, &'a str)], path: &str) -> anyhow::Result<Option<&'a str>> {
    let mut named = fields.iter().filter(|(name, _)| name == path);
    if let Some((_, spelling)) = named.next() {
        ensure!(named.next().is_none(), "the field {} is repeated", excerpt(path.as_bytes()));
        return Ok(Some(spelling));
    }
    let Some((outer, rest)) = path.split_once('.') else { return Ok(None) };
    find(fields, outer)?.and_then(spelled_fields).map_or(Ok(None), |inner| find(&inner, rest))
}

/// The end of the message for a document without the key's field.
fn advice(fields: &[(String, &str)]) -> String {
    if fields.is_empty() {
        return String::new();
    }
    let names = fields.iter().take(LISTED_MAX).map(|(name, _)| excerpt(name.as_bytes()));
    let mut advice = format!("; the document has {}", names.collect::<Vec<_>>().join(", "));
    if fields.len() > LISTED_MAX {
        advice.push_str(" and more");
    }
    let mut arrays = fields.iter().filter_map(|(_, spelling)| spelling.strip_prefix('['));
    if arrays.any(|elements| elements.trim_start().starts_with('{')) {
        advice.push_str("; if a field holds the documents, `jq .FIELD` takes them out");
    }
    advice
}

/// Why the document that begins on this line cannot be read.
fn malformation(document: &[u8], line: u64) -> String {
    match serde_json::from_slice::<IgnoredAny>(document) {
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
        Ok(_) => "the text is not UTF-8; save the file as UTF-8".to_owned(),
    }
}
