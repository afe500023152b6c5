//! Lets the configuration file spell values as the flags do, and as templates write them.

use anyhow::Context as _;
use clap::ValueEnum;
use serde::de::{Deserialize as _, DeserializeOwned, Deserializer, Error as _};
use std::net::{SocketAddr, ToSocketAddrs as _};
use toml::Value;

/// The first address that `HOST:PORT` stands for.
pub fn resolve(text: &str) -> anyhow::Result<SocketAddr> {
    let mut addresses = text
        .trim()
        .to_socket_addrs()
        .with_context(|| format!("{text:?} is not an address (127.0.0.1:20160)"))?;
    addresses.next().with_context(|| format!("{text:?} stands for no address"))
}

/// The choice of this name, in any letter case.
pub fn choose<T: ValueEnum>(name: &str) -> Result<T, String> {
    T::from_str(name.trim(), true).map_err(|_| {
        let choices = T::value_variants().iter().filter_map(T::to_possible_value);
        let names: Vec<_> = choices.map(|choice| choice.get_name().to_owned()).collect();
        format!("{name:?} is not one of {}", names.join(", "))
    })
}

pub(super) fn address<'de, D: Deserializer<'de>, T: From<SocketAddr>>(
    setting: D,
) -> Result<T, D::Error> {
    let address = resolve(&String::deserialize(setting)?);
    address.map(T::from).map_err(|error| D::Error::custom(format!("{error:#}")))
}

pub(super) fn choice<'de, D: Deserializer<'de>, T: ValueEnum>(setting: D) -> Result<T, D::Error> {
    choose(&String::deserialize(setting)?).map_err(D::Error::custom)
}

/// A whole number or a boolean, with or without quotes.
pub(super) fn quoted<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    setting: D,
) -> Result<T, D::Error> {
    let value = match Value::deserialize(setting)? {
        Value::String(text) => match text.trim().to_ascii_lowercase().parse() {
            Ok(plain @ (Value::Integer(_) | Value::Boolean(_))) => plain,
            _ => Value::String(text),
        },
        other => other,
    };
    T::deserialize(value).map_err(|error| D::Error::custom(error.message()))
}

/// A list as its flag takes it, with commas. A bare number is refused: it could be a count.
pub(super) fn list(value: Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text),
        Value::Array(items) => {
            Ok(items.into_iter().map(item).collect::<Result<Vec<_>, _>>()?.join(","))
        }
        other => Err(format!("{other} is neither a list in brackets nor a text in quotes")),
    }
}

/// An item of a list or of a table, as text.
pub(super) fn item(value: Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text),
        Value::Integer(_) | Value::Boolean(_) => Ok(value.to_string()),
        other => Err(format!("{other} is neither a whole number nor a text in quotes")),
    }
}
