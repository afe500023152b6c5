//! Reads JSON Lines, as `pinion export` and `scan --output json` write them.

use crate::options::file::{ExtraCells, FileArguments};
use crate::rows::{Mark, Record, Records, Title, checked_key, unmarked_bytes};
use anyhow::{Context as _, anyhow, bail, ensure};
use pinion_common::lines::Lines;
use pinion_common::text::{Notation, excerpt, printable};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use std::io::Read;

const DOCUMENTS: &str = "pass --key-field NAME to store each whole document under its field NAME";

/// The pairs of a file with one object a line.
pub(super) struct JsonLines {
    lines: Lines,
    options: FileArguments,
    notation: Notation,
}

impl JsonLines {
    pub(super) fn new(
        input: impl Read + 'static,
        options: &FileArguments,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        refuse_table_options(options)?;
        let lines = Lines::new(input, &options.name())?;
        Ok(Self { lines, options: options.clone(), notation })
    }

    fn read_line(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        // A large array is often one line, and too long to read as such.
        self.lines.read().map_err(|error| match self.lines.number {
            0 => anyhow!("{error:#}; if it is an array, {DOCUMENTS}"),
            _ => error,
        })
    }

    fn parse(&self, line: &[u8]) -> anyhow::Result<Record> {
        let (mut key, mut value, mut ttl, mut expiry) = (None, None, None, None);
        let fields = fields(line)?;
        let mark = match fields.iter().find(|(name, _)| Mark::is_title(name.as_bytes())) {
            Some((_, json)) => Mark::of_column(json.text().as_bytes(), &self.options)?,
            None => None,
        };
        for (name, json) in fields {
            let is_repeated = match Title::parse(name.as_bytes()) {
                Some((Title::Key, is_hex)) => {
                    ensure!(
                        !json.is_document(),
                        "the field {} is not a string, a whole number or a boolean; write it as a \
                         string",
                        excerpt(name.as_bytes())
                    );
                    key.replace(self.bytes(&name, json, is_hex, mark)?).is_some()
                }
                Some((Title::Value, is_hex)) => {
                    value.replace(self.bytes(&name, json, is_hex, mark)?).is_some()
                }
                Some((Title::Ttl, _)) => ttl.replace(json.number()?).is_some(),
                Some((Title::Expiry, _)) => expiry.replace(json.number()?).is_some(),
                None if Mark::is_title(name.as_bytes()) => false,
                None if self.options.extra_cells == Some(ExtraCells::Ignore) => false,
                None => bail!(
                    "the field {} is not `key`, `value` or `ttl_ms`; pass --extra-cells ignore to \
                     leave it out, or {DOCUMENTS}",
                    excerpt(name.as_bytes())
                ),
            };
            ensure!(!is_repeated, "the field {} is repeated", excerpt(name.as_bytes()));
        }
        let missing = |name| format!("the object has no field `{name}`; {DOCUMENTS}");
        let key = checked_key(key.with_context(|| missing("key"))?)?;
        let record = Record::new(key, value.with_context(|| missing("value"))?);
        record.with_times(ttl.unwrap_or_default().as_bytes(), expiry.unwrap_or_default().as_bytes())
    }

    fn bytes(
        &self,
        name: &str,
        json: Json<'_>,
        is_hex: bool,
        mark: Option<Mark>,
    ) -> anyhow::Result<Vec<u8>> {
        let text = match json {
            Json::String(text) => text,
            Json::Other("null") => {
                bail!("the field {} is null; write it as a string", excerpt(name.as_bytes()))
            }
            // The backslashes of a document are those of JSON, and stay.
            Json::Other(text) if json.is_document() => {
                ensure!(
                    !(is_hex || matches!(self.notation, Notation::Hex)),
                    "the field {} is not hexadecimal; write it as a string of such digits",
                    excerpt(name.as_bytes())
                );
                return Ok(text.into());
            }
            Json::Other(text) => text.to_owned(),
        };
        match mark {
            _ if is_hex => Notation::Hex.field(text.as_bytes()),
            Some(mark) => mark.bytes(text.as_bytes(), self.notation, &self.options),
            None => unmarked_bytes(text.as_bytes(), self.notation, &self.options),
        }
    }
}

impl Records for JsonLines {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        while let Some(line) = self.read_line()? {
            let number = self.lines.number;
            if number > self.options.skip_lines && !line.trim_ascii().is_empty() {
                let record = self.parse(&line).with_context(|| self.lines.place(number))?;
                return Ok(Some((number, record)));
            }
        }
        Ok(None)
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        Ok(())
    }
}

pub(super) fn refuse_table_options(options: &FileArguments) -> anyhow::Result<()> {
    let FileArguments { separator, quotes, no_quotes, header, no_header, .. } = *options;
    ensure!(
        separator.is_none() && !(quotes || no_quotes || header || no_header),
        "JSON Lines have no separator, quotes or header; for a table, pass --format csv or tsv"
    );
    Ok(())
}

/// The fields of the object that a line has.
fn fields(line: &[u8]) -> anyhow::Result<Vec<(String, Json<'_>)>> {
    let advice = match line.trim_ascii() {
        [b'[', ..] => {
            format!("{DOCUMENTS}, or turn an array of pairs into lines with `jq -c '.[]'`")
        }
        [b'{'] => format!("{DOCUMENTS}, or put each pair on one line with `jq -c .`"),
        [b'{', ..] => String::new(),
        _ => "for a table, pass --format csv or tsv".to_owned(),
    };
    ensure!(advice.is_empty(), "{} is not a JSON object; {advice}", excerpt(line));
    let text =
        str::from_utf8(line).ok().context("the text is not UTF-8; save the file as UTF-8")?;
    split(text, take_json).with_context(|| {
        let error = text.parse::<Value>().err();
        let is_open = error.as_ref().is_some_and(serde_json::Error::is_eof);
        let advice = if is_open { "; documents of several lines need --key-field" } else { "" };
        let error = error.map(|it| it.to_string()).unwrap_or_default();
        let message = error.replace(" at line 1 column ", " at column ");
        format!("{} is not valid JSON: {}{advice}", excerpt(line), printable(message.as_bytes()))
    })
}

/// The value of a field.
pub(super) enum Json<'a> {
    String(String),
    /// Anything else, as it is written.
    Other(&'a str),
}

impl Json<'_> {
    /// The text of a string, nothing for `null`, and any other value as it is written.
    fn text(&self) -> &str {
        match self {
            Self::String(text) => text,
            Self::Other("null") => "",
            Self::Other(text) => text,
        }
    }

    /// The same, but a number has no exponent.
    fn number(&self) -> anyhow::Result<String> {
        match self {
            Self::Other(text) if text.starts_with(|first: char| first.is_ascii_digit()) => {
                Ok(text.parse::<serde_json::Number>()?.to_string())
            }
            _ => Ok(self.text().to_owned()),
        }
    }

    /// Whether it is an object, an array, or a number with a fraction or an exponent.
    pub(super) fn is_document(&self) -> bool {
        let Self::Other(text) = self else { return false };
        let is_whole = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
        !(is_whole || matches!(*text, "true" | "false" | "null"))
    }
}

/// The fields of an object, each as it is written; `None` for any other text.
pub(super) fn spelled_fields(text: &str) -> Option<Vec<(String, &str)>> {
    split(text, |rest| Some(take::<IgnoredAny>(rest)?.1))
}

/// The fields of an object; `None` if it is malformed. A map would drop a repeated field in
/// silence, and would keep neither the spelling of numbers nor the order within a document.
fn split<'a, T>(
    text: &'a str,
    take_value: fn(&mut &'a str) -> Option<T>,
) -> Option<Vec<(String, T)>> {
    let (mut fields, mut rest) = (Vec::new(), after('{', text)?);
    loop {
        if let Some(end) = after('}', rest) {
            return end.is_empty().then_some(fields);
        }
        if !fields.is_empty() {
            rest = after(',', rest)?;
        }
        let (name, _) = take(&mut rest)?;
        rest = after(':', rest)?;
        fields.push((name, take_value(&mut rest)?));
    }
}

fn take_json<'a>(text: &mut &'a str) -> Option<Json<'a>> {
    if text.starts_with('"') {
        return Some(Json::String(take(text)?.0));
    }
    Some(Json::Other(take::<IgnoredAny>(text)?.1))
}

/// The text after a mark of punctuation and the spaces around it.
fn after(mark: char, text: &str) -> Option<&str> {
    const SPACES: [char; 4] = [' ', '\t', '\r', '\n'];
    Some(text.trim_start_matches(SPACES).strip_prefix(mark)?.trim_start_matches(SPACES))
}

/// Takes the value with which a text begins. Returns its spelling too.
fn take<'a, T: DeserializeOwned>(text: &mut &'a str) -> Option<(T, &'a str)> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    let value = values.next()?.ok()?;
    let (spelling, rest) = text.split_at_checked(values.byte_offset())?;
    *text = rest;
    Some((value, spelling))
}
