//! Reads the fields of a JSON object one at a time, each as it is written.
//!
//! A tree of values would drop a repeated field, would keep neither the spelling of numbers nor
//! the order within a document, and would take many times the memory of its text.

use anyhow::Context as _;
use serde::de::IgnoredAny;
use std::borrow::Cow;

/// A field of an object.
#[derive(Clone)]
pub(super) struct Field<'a> {
    /// A name with half of a surrogate pair stays as it is written, with its quotes.
    pub(super) name: Cow<'a, str>,
    /// The JSON text of the value.
    pub(super) value: &'a str,
}

/// The fields of an object. The last item is an error if the text is anything but one object.
pub(super) struct Fields<'a> {
    /// `None` after the last item.
    rest: Option<&'a str>,
    is_first: bool,
}

impl<'a> Fields<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { rest: Some(text), is_first: true }
    }

    /// Reads the field that follows `mark`.
    fn field(&mut self, mark: char, text: &'a str) -> Option<Field<'a>> {
        let (name, rest) = split_value(after(mark, text).filter(|it| it.starts_with('"'))?)?;
        let (value, rest) = split_value(after(':', rest)?)?;
        self.rest = Some(rest);
        Some(Field { name: string(name).unwrap_or(Cow::Borrowed(name)), value })
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = anyhow::Result<Field<'a>>;

    fn next(&mut self) -> Option<Self::Item> {
        let rest = self.rest.take()?;
        let is_first = std::mem::take(&mut self.is_first);
        let inside = if is_first { after('{', rest) } else { Some(rest) };
        if inside.and_then(|inside| after('}', inside)) == Some("") {
            return None;
        }
        Some(self.field(if is_first { '{' } else { ',' }, rest).context("not valid JSON"))
    }
}

/// The text of a valid JSON string; `None` if it has half of a surrogate pair.
pub(super) fn string(spelling: &str) -> Option<Cow<'_, str>> {
    if spelling.contains('\\') {
        return serde_json::from_str(spelling).ok().map(Cow::Owned);
    }
    spelling.strip_prefix('"')?.strip_suffix('"').map(Cow::Borrowed)
}

/// Whether a value is an object, an array, or a number with a fraction or an exponent.
pub(super) fn is_document(spelling: &str) -> bool {
    let is_whole = spelling.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
    !(is_whole || spelling.starts_with('"') || matches!(spelling, "true" | "false" | "null"))
}

/// The text after a mark of punctuation and the spaces around it.
fn after(mark: char, text: &str) -> Option<&str> {
    const SPACES: [char; 4] = [' ', '\t', '\r', '\n'];
    Some(text.trim_start_matches(SPACES).strip_prefix(mark)?.trim_start_matches(SPACES))
}

/// Splits a text after the value with which it begins.
fn split_value(text: &str) -> Option<(&str, &str)> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    text.split_at_checked(values.byte_offset())
}
