//! A value of a TOML file that knows its name and its line.

use crate::bench::plan::toml_file::Source;
use anyhow::anyhow;
use pinion_console::text::excerpt;
use pinion_types::cold_sort::ColdSort as _;
use serde::Deserialize as _;
use std::fmt::Display;
use toml::de::{DeValue, ValueDeserializer};
use toml::{Spanned, Value};

#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    /// Its key, or that of its list.
    pub(super) name: &'a str,
    value: &'a Spanned<DeValue<'a>>,
    source: Source<'a>,
    offset: usize,
}

impl<'a> Entry<'a> {
    pub(super) fn root(source: Source<'a>, value: &'a Spanned<DeValue<'a>>) -> Self {
        Self { name: "", value, source, offset: 0 }
    }

    /// The entries of a table, in the order of their names.
    pub(super) fn fields(self) -> anyhow::Result<Vec<Self>> {
        let table = self.value.get_ref().as_table();
        let table = table.ok_or_else(|| self.error("write a table here, as in { key = value }"))?;
        let mut fields: Vec<_> = (table.iter())
            .map(|(key, value)| Self {
                name: key.get_ref(),
                value,
                offset: key.span().start,
                ..self
            })
            .collect();
        fields.cold_sort_by_key(|field| field.name);
        Ok(fields)
    }

    pub(super) fn field(self, name: &str) -> Option<Self> {
        self.fields().ok()?.into_iter().find(|field| field.name == name)
    }

    /// The entries of a list.
    pub(super) fn items(self) -> anyhow::Result<Vec<Self>> {
        let list = self.value.get_ref().as_array();
        let list = list.ok_or_else(|| self.error("write a list here, in [ and ]"))?;
        Ok(list.iter().map(|value| Self { value, offset: value.span().start, ..self }).collect())
    }

    /// Gives the value to `parse`, and the entry's line and name to an error.
    pub(super) fn read<T>(
        self,
        parse: impl FnOnce(&Value) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let value = Value::deserialize(ValueDeserializer::from(self.value.clone()));
        let value = value.map_err(|error| self.source.malformed(&error))?;
        parse(&value).map_err(|error| self.error(format!("{error:#}")))
    }

    pub(super) fn check(self, holds: bool, otherwise: impl Display) -> anyhow::Result<()> {
        if holds { Ok(()) } else { Err(self.error(otherwise)) }
    }

    pub(super) fn error(self, cause: impl Display) -> anyhow::Error {
        anyhow!("{}: {}: {cause}", self.location(), excerpt(self.name.as_bytes()))
    }

    pub(super) fn location(self) -> String {
        self.source.location(self.offset)
    }
}
