//! Reads JSON Lines, as `pinion export` and `scan --output json` write them.

mod usual_row;

use super::fields::{Field, Fields, is_document, string};
use crate::options::file::{ExtraCells, FileArguments};
use crate::rows::{
    Extras, Mark, Record, RecordSource, Title, check_dropped_expiry, checked_key, is_expiry_title,
    refuse_incomplete, unmarked_bytes,
};
use anyhow::{Context as _, anyhow, bail, ensure};
use pinion_console::lines::Lines;
use pinion_console::text::{Notation, excerpt, printable};
use serde::de::IgnoredAny;
use std::borrow::Cow;
use std::io::Read;

const DOCUMENTS: &str = "pass --key-field NAME to store each whole document under its field NAME";
/// Bytes of a pipe that are searched for further unknown fields. It may never end.
const SEARCH_BYTES_MAX: usize = 64 << 20;

/// The error of a line with a field that no option leaves out.
#[derive(Debug)]
struct UnknownField;

impl std::fmt::Display for UnknownField {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a field is unknown")
    }
}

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
        usual_row::read(line, self.notation, &self.options).map_or_else(|| self.parse_any(line), Ok)
    }

    fn parse_any(&self, line: &[u8]) -> anyhow::Result<Record> {
        refuse_incomplete(line)?;
        let text = object_text(line)?;
        self.parse_object(text).map_err(|error| malformation(text).unwrap_or(error))
    }

    fn parse_object(&self, text: &str) -> anyhow::Result<Record> {
        let (mut key, mut value, mut ttl, mut expiry) = (None, None, None, None);
        let mut mark = None;
        for field in Fields::new(text) {
            let field = field?;
            let name = field.name.as_bytes();
            ensure!(!self.is_unknown(&field), UnknownField);
            let is_repeated = match Title::parse(name) {
                Some((Title::Key, is_hex)) => {
                    ensure!(
                        !is_document(field.value),
                        "the field {} is not a string, a whole number or a boolean; write it as a \
                         string",
                        excerpt(name)
                    );
                    key.replace((field.clone(), is_hex)).is_some()
                }
                Some((Title::Value, is_hex)) => value.replace((field.clone(), is_hex)).is_some(),
                Some((Title::Ttl, _)) => ttl.replace(Json::of(&field)?.number()?).is_some(),
                Some((Title::Expiry, _)) => expiry.replace(Json::of(&field)?.number()?).is_some(),
                None if Mark::is_title(name) => {
                    let found =
                        Mark::of_column(Json::of(&field)?.text().as_bytes(), &self.options)?;
                    mark.replace(found).is_some_and(|earlier| earlier != found)
                }
                None if is_expiry_title(name) => {
                    let text = string(field.value).unwrap_or(Cow::Borrowed(field.value));
                    check_dropped_expiry(name, text.as_bytes(), &self.options)?;
                    false
                }
                None => false,
            };
            ensure!(!is_repeated, "the field {} is repeated", excerpt(name));
        }
        let bytes = |(field, is_hex)| self.bytes(&field, is_hex, mark.flatten());
        let missing = |name| format!("the object has no field `{name}`; {DOCUMENTS}");
        let key = checked_key(bytes(key.with_context(|| missing("key"))?)?)?;
        let record = Record::new(key, bytes(value.with_context(|| missing("value"))?)?);
        let [ttl, expiry] = [ttl, expiry].map(Option::unwrap_or_default);
        record.with_times(ttl.as_bytes(), expiry.as_bytes(), &self.options)
    }

    /// Whether a field is neither read, nor left out by an option.
    fn is_unknown(&self, field: &Field<'_>) -> bool {
        let name = field.name.as_bytes();
        if self.options.extra_cells == Some(ExtraCells::Ignore) || Title::parse(name).is_some() {
            return false;
        }
        if Mark::is_title(name) {
            let is_mark = |text: &str| text.is_empty() || Mark::parse(text.as_bytes()).is_some();
            return !Json::of(field).is_ok_and(|json| is_mark(json.text()));
        }
        !(self.options.drop_expiry && is_expiry_title(name))
    }

    /// The error for a line with an unknown field. It also names those of the later lines, because
    /// the option that it advises leaves them out too.
    fn unknown_fields(&mut self, first: Vec<u8>) -> anyhow::Error {
        let bytes_max = if self.options.is_regular() { usize::MAX } else { SEARCH_BYTES_MAX };
        let mut extras = Extras::default();
        let mut bytes = 0;
        let mut next = Ok(Some(first));
        while let Ok(Some(line)) = &next
            && bytes <= bytes_max
        {
            let fields = Fields::new(str::from_utf8(line).unwrap_or_default()).flatten();
            for field in fields.filter(|field| self.is_unknown(field)) {
                extras.add(field.name.as_bytes());
            }
            bytes += line.len() + 1;
            next = self.read_line();
        }
        let further = match next {
            Ok(None) => String::new(),
            _ => format!(", with any other fields from line {} on", self.lines.number),
        };
        anyhow!(
            "{} unknown; {}; or {DOCUMENTS}, which reads no expiry",
            extras.subject("field"),
            extras.advice(&further)
        )
    }

    fn bytes(
        &self,
        field: &Field<'_>,
        is_hex: bool,
        mark: Option<Mark>,
    ) -> anyhow::Result<Vec<u8>> {
        let name = &field.name;
        let text = match Json::of(field)? {
            Json::String(text) => text,
            Json::Other("null") => {
                bail!("the field {} is null; write it as a string", excerpt(name.as_bytes()))
            }
            // The backslashes of a document are those of JSON, and stay.
            Json::Other(text) if is_document(text) => {
                ensure!(
                    !(is_hex || matches!(self.notation, Notation::Hex)),
                    "the field {} is not hexadecimal; write it as a string of such digits",
                    excerpt(name.as_bytes())
                );
                return Ok(text.into());
            }
            Json::Other(text) => text.into(),
        };
        match mark {
            _ if is_hex => Notation::Hex.field(text.as_bytes()),
            Some(mark) => mark.bytes(text.as_bytes(), self.notation, &self.options),
            None => unmarked_bytes(text.as_bytes(), self.notation, &self.options),
        }
    }
}

impl RecordSource for JsonLines {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        while let Some(line) = self.read_line()? {
            let number = self.lines.number;
            if number > self.options.skip_lines && !line.trim_ascii().is_empty() {
                let record = match self.parse(&line) {
                    Err(error) if error.is::<UnknownField>() => Err(self.unknown_fields(line)),
                    parsed => parsed,
                };
                let record = record.with_context(|| self.lines.location(number))?;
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

/// The text of a line that begins as an object does.
fn object_text(line: &[u8]) -> anyhow::Result<&str> {
    let advice = match line.trim_ascii() {
        [b'[', ..] => {
            format!("{DOCUMENTS}, or turn an array of pairs into lines with `jq -c '.[]'`")
        }
        [b'{'] => format!("{DOCUMENTS}, or put each pair on one line with `jq -c .`"),
        [b'{', ..] => String::new(),
        _ => "for a table, pass --format csv or tsv".to_owned(),
    };
    ensure!(advice.is_empty(), "{} is not a JSON object; {advice}", excerpt(line));
    str::from_utf8(line).ok().context("the text is not UTF-8; save the file as UTF-8")
}

/// The error for a line that is not valid JSON; `None` if it is.
fn malformation(text: &str) -> Option<anyhow::Error> {
    let error = serde_json::from_str::<IgnoredAny>(text).err()?;
    let advice = if error.is_eof() { "; documents of several lines need --key-field" } else { "" };
    let message = error.to_string().replace(" at line 1 column ", " at column ");
    let message = printable(message.as_bytes());
    Some(anyhow!("{} is not valid JSON: {message}{advice}", excerpt(text.as_bytes())))
}

/// The value of a field.
enum Json<'a> {
    String(Cow<'a, str>),
    /// Anything else, as it is written.
    Other(&'a str),
}

impl<'a> Json<'a> {
    fn of(field: &Field<'a>) -> anyhow::Result<Self> {
        if !field.value.starts_with('"') {
            return Ok(Self::Other(field.value));
        }
        string(field.value).map(Self::String).with_context(|| {
            format!("the field {} has half of a surrogate pair", excerpt(field.name.as_bytes()))
        })
    }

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
}
