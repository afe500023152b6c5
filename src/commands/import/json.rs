//! Reads JSON Lines, as `pinion export` and `scan --output json` write them.

use crate::cli::file::{ExtraCells, FileArguments};
use crate::commands::rows::{Record, Records, Title, Warnings, checked_key};
use crate::commands::text::{Notation, excerpt, printable};
use crate::lines::Lines;
use anyhow::{Context as _, anyhow, bail, ensure};
use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::Value;
use std::io::Read;

/// The pairs of a file with one object a line.
pub(super) struct JsonLines {
    lines: Lines,
    options: FileArguments,
    notation: Notation,
    warnings: Warnings,
}

impl JsonLines {
    pub(super) fn new(
        input: impl Read + 'static,
        options: &FileArguments,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        let FileArguments { separator, quotes, no_quotes, header, no_header, .. } = *options;
        ensure!(
            separator.is_none() && !(quotes || no_quotes || header || no_header),
            "JSON Lines have no separator, quotes or header; for a table, pass --format csv or tsv"
        );
        let lines = Lines::new(input, &options.name())?;
        Ok(Self { lines, options: options.clone(), notation, warnings: Warnings::default() })
    }

    fn parse(&mut self, line: &[u8]) -> anyhow::Result<Record> {
        let (mut key, mut value, mut ttl) = (None, None, None);
        for (name, json) in fields(line)? {
            let is_repeated = match Title::parse(name.as_bytes()) {
                Some((Title::Key, is_hex)) => {
                    key.replace(self.bytes(&name, json, is_hex)?).is_some()
                }
                Some((Title::Value, is_hex)) => {
                    value.replace(self.bytes(&name, json, is_hex)?).is_some()
                }
                Some((Title::Ttl, _)) => {
                    let text = match json {
                        Value::Null => String::new(),
                        Value::String(text) => text,
                        other => other.to_string(),
                    };
                    ttl.replace(Record::parse_ttl(text.as_bytes())?).is_some()
                }
                None if self.options.extra_cells == Some(ExtraCells::Ignore) => false,
                None => bail!(
                    "the field {} is not `key`, `value` or `ttl_ms`; pass --extra-cells ignore to \
                     leave it out",
                    excerpt(name.as_bytes())
                ),
            };
            ensure!(!is_repeated, "the field {} is repeated", excerpt(name.as_bytes()));
        }
        Ok(Record {
            key: checked_key(key.context("the object has no field `key`")?)?,
            value: value.context("the object has no field `value`")?,
            ttl: ttl.flatten(),
        })
    }

    fn bytes(&mut self, name: &str, json: Value, is_hex: bool) -> anyhow::Result<Vec<u8>> {
        let text = match json {
            Value::String(text) => text,
            Value::Bool(truth) => truth.to_string(),
            Value::Number(number) if !number.is_f64() => number.to_string(),
            // The parser does not keep the spelling of fractions, or the order of an object.
            _ => bail!(
                "the field {} is not a string, a whole number or a boolean; write it as a string",
                excerpt(name.as_bytes())
            ),
        };
        match self.notation {
            _ if is_hex => Notation::Hex.field(text.as_bytes()),
            Notation::Plain if self.options.no_escapes => Ok(text.into_bytes()),
            Notation::Plain => {
                self.warnings.look_for_escapes(text.as_bytes(), &self.options, self.lines.number);
                self.notation.field(text.as_bytes()).map_err(|error| {
                    anyhow!("{error}; pass --no-escapes if backslashes are ordinary characters")
                })
            }
            Notation::Hex | Notation::Escaped => self.notation.field(text.as_bytes()),
        }
    }
}

impl Records for JsonLines {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        while let Some(line) = self.lines.read()? {
            let number = self.lines.number;
            if number > self.options.skip_lines && !line.trim_ascii().is_empty() {
                let record = self.parse(&line).with_context(|| self.lines.place(number))?;
                return Ok(Some((number, record)));
            }
        }
        Ok(None)
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        self.warnings.print(&self.lines);
        Ok(())
    }
}

/// The fields of the object that a line has.
fn fields(line: &[u8]) -> anyhow::Result<Vec<(String, Value)>> {
    let advice = match line.trim_ascii() {
        [b'[', ..] => "`jq -c '.[]'` turns an array into one object a line",
        [b'{'] => "`jq -c .` puts each object on one line",
        [b'{', ..] => "",
        _ => "for a table, pass --format csv or tsv",
    };
    ensure!(advice.is_empty(), "{} is not a JSON object; {advice}", excerpt(line));
    let text =
        str::from_utf8(line).ok().context("the text is not UTF-8; save the file as UTF-8")?;
    let mut parser = serde_json::Deserializer::from_str(text);
    let parsed = parser.deserialize_map(Fields).and_then(|fields| parser.end().map(|()| fields));
    parsed.map_err(|error| {
        let message = error.to_string().replace(" at line 1 column ", " at column ");
        anyhow!("{} is not valid JSON: {}", excerpt(line), printable(message.as_bytes()))
    })
}

/// Collects an object's fields. A map would drop a repeated one in silence.
struct Fields;

impl<'de> Visitor<'de> for Fields {
    type Value = Vec<(String, Value)>;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}
