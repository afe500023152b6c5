//! Reads a workload from a TOML file. docs/workloads.md lists its properties.

use super::super::amounts::{Amounts, fractions};
use super::super::shape::{Choice, EXPONENT_MAX, Kind};
use super::super::{Interface, real, whole};
use super::{Described, toml_script};
use crate::options::bench::Distribution;
use anyhow::{Context as _, anyhow, bail, ensure};
use pinion_console::size::Size;
use pinion_console::text::{excerpt, printable};
use serde::Deserialize;
use std::collections::BTreeMap;
use toml::{Spanned, Table, Value};

const PROPERTIES: &str = "name, records, key_size, value_size, compressibility, ttl, scan_length, \
                          distribution, zipf, hot_records, hot_operations, ordered_keys, and \
                          either mix or sets and transactions";
/// The 99th percentile of the standard normal distribution.
const NORMAL_P99: f64 = 2.326;
/// A log-normal distribution without `max` ends so many deviations above its median.
const DEVIATIONS_MAX: f64 = 4.0;

type TomlProperties = BTreeMap<Spanned<String>, Value>;
/// Reads a number of bytes, pairs or milliseconds.
type UnitParser = fn(&Value) -> anyhow::Result<u64>;

#[derive(Deserialize)]
struct Mix {
    mix: TomlProperties,
}

/// The text of a file, and its name for messages.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) text: &'a str,
    pub(super) name: &'a str,
}

impl Source<'_> {
    /// Names the line that has this byte.
    pub(super) fn location(self, offset: usize) -> String {
        let line = 1 + self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        format!("line {line} of {}", self.name)
    }

    pub(super) fn malformed(self, error: &toml::de::Error) -> anyhow::Error {
        let location = self.location(error.span().unwrap_or_default().start);
        anyhow!("{location}: {}", printable(error.message().as_bytes()))
    }
}

pub(super) fn parse(text: &str, name: &str, interface: Interface) -> anyhow::Result<Described> {
    let source = Source { text, name };
    let location = |offset| source.location(offset);
    let malformed = |error| source.malformed(&error);
    let properties: TomlProperties = toml::from_str(text).map_err(malformed)?;
    if properties.keys().any(|key| ["sets", "transactions"].contains(&key.get_ref().as_str())) {
        return toml_script::parse(source, interface);
    }
    let (mut file, mut mix_location) = (Described::default(), None);
    // They come in the order of their names, so `distribution` precedes its parameters.
    for (key, value) in &properties {
        let (location, key) = (location(key.span().start), key.get_ref());
        if key == "mix" {
            mix_location = Some(location);
            continue;
        }
        set(&mut file, key, value, &location)
            .with_context(|| format!("{location}: {}", excerpt(key.as_bytes())))?;
        ensure!(
            interface == Interface::Raw || file.shape.ttl_ms.max() == 0,
            "{location}: only raw keys have a time to live; use `pinion bench raw`"
        );
    }
    let mix_location = mix_location
        .with_context(|| format!("{name} has no [mix] of operations, and no [transactions]"))?;
    let mut shares = Vec::new();
    for (key, value) in toml::from_str::<Mix>(text).map_err(malformed)?.mix {
        let (location, key) = (location(key.span().start), key.get_ref().as_bytes());
        let kind = Kind::named(key).with_context(|| {
            let (key, kinds) = (excerpt(key), Kind::IN_FILES);
            format!(
                "{location}: {key} is unknown in the mix, which has {kinds}; properties go above it"
            )
        })?;
        shares.push((kind, number(&value, 100.0).context(location)?));
    }
    file.shape.set_mix(shares).context(mix_location)?;
    Ok(file)
}

pub(super) fn set(
    file: &mut Described,
    key: &str,
    value: &Value,
    location: &str,
) -> anyhow::Result<()> {
    let shape = &mut file.shape;
    match (key, &mut shape.choice) {
        ("name", _) => {
            value.as_str().context("write a text in quotes")?.clone_into(&mut shape.name);
        }
        ("records", _) => file.records = Some(count(value)?),
        ("key_size", _) => {
            shape.key_size = amounts(value, bytes)?;
            ensure!(shape.key_size.max() > 0, "a key is not empty");
            file.largest.note(shape.key_size.max(), 0, || location.to_owned())?;
        }
        ("value_size", _) => {
            shape.value_size = amounts(value, bytes)?;
            file.largest.note(0, shape.value_size.max(), || location.to_owned())?;
        }
        ("compressibility", _) => shape.compressibility = number(value, 1.0)?,
        ("ttl", _) => shape.ttl_ms = amounts(value, milliseconds)?,
        ("scan_length", _) => shape.scan_length = amounts(value, count)?,
        ("ordered_keys", _) => {
            shape.has_ordered_keys = value.as_bool().context("write true or false")?;
        }
        ("distribution", choice) => match &*value.as_str().unwrap_or_default().to_lowercase() {
            "zipfian" => {}
            "latest" => shape.prefers_latest = true,
            "uniform" => *choice = Choice::Uniform,
            "hotspot" => *choice = Distribution::Hotspot.into(),
            "sequential" => *choice = Choice::Sequential,
            _ => {
                bail!("there are \"zipfian\", \"latest\", \"uniform\", \"hotspot\", \"sequential\"")
            }
        },
        ("zipf", choice @ Choice::Zipfian) => *choice = Choice::Zipf(number(value, EXPONENT_MAX)?),
        ("hot_records", Choice::Hotspot { records: hot, .. })
        | ("hot_operations", Choice::Hotspot { operations: hot, .. }) => {
            *hot = number(value, 1.0)?;
        }
        ("zipf" | "hot_records" | "hot_operations", _) => bail!("it is for another distribution"),
        _ => bail!("unknown property; there are {PROPERTIES}"),
    }
    Ok(())
}

pub(super) fn amounts(value: &Value, unit: UnitParser) -> anyhow::Result<Amounts> {
    match value {
        Value::Array(list) => {
            let weigh = |entry: &Value| {
                let mut table = entry.as_table().cloned().unwrap_or_default();
                let share =
                    table.remove("share").context("each entry of the list needs a share")?;
                Ok((range(&table, unit)?, number(&share, 100.0)?))
            };
            Ok(Amounts::weighted(&fractions(
                list.iter().map(weigh).collect::<anyhow::Result<_>>()?,
            )?))
        }
        Value::Table(table) if table.contains_key("median") => log_normal(table, unit),
        Value::Table(table) => range(table, unit).map(|(min, max)| Amounts::uniform(min, max)),
        _ => unit(value).map(Amounts::fixed),
    }
}

fn range(table: &Table, unit: UnitParser) -> anyhow::Result<(u64, u64)> {
    match fields(table, ["value", "min", "max"], unit)? {
        [Some(value), None, None] => Ok((value, value)),
        [None, Some(min), Some(max)] if min <= max => Ok((min, max)),
        _ => bail!("give a value, or a min and a max that is not below it"),
    }
}

fn log_normal(table: &Table, unit: UnitParser) -> anyhow::Result<Amounts> {
    let [min, Some(median), Some(p99), max] = fields(table, ["min", "median", "p99", "max"], unit)?
    else {
        bail!("a median needs a p99")
    };
    let deviation = (real(p99) / real(median)).ln() / NORMAL_P99;
    let at = |deviations: f64| whole(real(median) * (deviations * deviation).exp());
    let min = min.unwrap_or(0).max(at(-DEVIATIONS_MAX)).max(1);
    let max = max.unwrap_or(at(DEVIATIONS_MAX));
    ensure!(
        [min, median, p99, max].is_sorted() && deviation > 0.0,
        "min, median, p99 and max must rise in this order, from 1 on"
    );
    let density = |x: f64| (-((x / real(median)).ln() / deviation).powi(2) / 2.0).exp() / x;
    Ok(Amounts::curve(min, max, density))
}

/// The amounts with these names. The table has no others.
fn fields<const N: usize>(
    table: &Table,
    names: [&str; N],
    unit: UnitParser,
) -> anyhow::Result<[Option<u64>; N]> {
    let mut amounts = [None; N];
    for (key, value) in table {
        let index = names.iter().position(|name| name == key).with_context(|| {
            format!("{} is unknown here; there are {}", excerpt(key.as_bytes()), names.join(", "))
        })?;
        amounts[index] = Some(unit(value)?);
    }
    Ok(amounts)
}

/// A number from 0 to `max`. `"20%"` is 0.2.
pub(super) fn number(value: &Value, max: f64) -> anyhow::Result<f64> {
    let text = spelled(value);
    let (digits, divisor) = text.strip_suffix('%').map_or((&*text, 1.0), |digits| (digits, 100.0));
    (digits.trim().parse().ok().map(|number: f64| number / divisor))
        .filter(|number| (0.0..=max).contains(number))
        .with_context(|| format!("{} is no number from 0 to {max}", excerpt(text.as_bytes())))
}

pub(super) fn count(value: &Value) -> anyhow::Result<u64> {
    let count = pinion_console::units::count(&spelled(value)).ok();
    count.filter(|count| *count > 0).context("write a whole number from 1 on")
}

fn bytes(value: &Value) -> anyhow::Result<u64> {
    spelled(value).parse().map(|Size(bytes)| bytes).map_err(anyhow::Error::msg)
}

fn milliseconds(value: &Value) -> anyhow::Result<u64> {
    let text = printable(spelled(value).as_bytes());
    let time = pinion_console::units::duration(&text).map_err(anyhow::Error::msg)?;
    Ok(time.as_micros().div_ceil(1000).try_into()?)
}

pub(super) fn spelled(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
