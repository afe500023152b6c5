//! Lets the configuration file spell values as the flags do, and as templates write them.

use anyhow::Context as _;
use clap::ValueEnum;
use serde::de::{Deserialize as _, DeserializeOwned, Deserializer, Error as _};
use std::net::{SocketAddr, ToSocketAddrs as _};
use toml::Value;

/// How the error begins for a well-formed name without an address. Only an error's text passes
/// through the parser of the configuration file.
const UNRESOLVED: &str = "cannot look up the name";

/// The first address that `HOST:PORT` stands for.
pub fn resolve(text: &str) -> anyhow::Result<SocketAddr> {
    let why = || match is_name_with_port(text.trim()) {
        true => format!("{UNRESOLVED} {text:?}"),
        false => format!("{text:?} is not an address (127.0.0.1:20160)"),
    };
    text.trim().to_socket_addrs().with_context(why)?.next().with_context(why)
}

/// Whether settings were refused only because a name has no address now. That may pass: the name
/// server may be late, or may not know the name yet.
#[inline]
pub fn is_unresolved(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<toml::de::Error>() {
        Some(in_file) => in_file.message().starts_with(UNRESOLVED),
        None => error.to_string().starts_with(UNRESOLVED),
    }
}

fn is_name_with_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |label: &str| (1..64).contains(&label.len()) && label.bytes().all(is_allowed);
    let mut labels = host.strip_suffix('.').unwrap_or(host).split('.');
    // With a number at the end it is a mistyped IP address.
    let is_numeric = labels.clone().next_back().is_some_and(|last| last.parse::<u64>().is_ok());
    port.parse::<u16>().is_ok() && !is_numeric && labels.all(is_label)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_well_formed_name_can_get_an_address_later() {
        for name in ["store-1:20160", "store_1.example.:0", "10-0-0-1.pod.local:1"] {
            assert!(is_name_with_port(name), "{name}");
        }
        for wrong in ["a", ":1", "a:", "a:70000", "10.0.0.300:1", "a..b:1", "a b:1", "http://a:1"] {
            assert!(!is_name_with_port(wrong), "{wrong}");
        }
    }
}
