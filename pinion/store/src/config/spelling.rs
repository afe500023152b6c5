//! Lets the configuration file spell values as the flags do, and as templates write them.

use anyhow::Context as _;
use clap::ValueEnum;
use serde::de::{Deserialize as _, DeserializeOwned, Deserializer, Error as _};
use std::net::{SocketAddr, ToSocketAddrs as _};
use toml::{Spanned, Value};

/// The error for a well-formed name that has no address now. That may pass: the name server may be
/// late, or may not know the name yet.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct UnresolvedName(pub(super) anyhow::Error);

/// The first address that `HOST:PORT` stands for. A well-formed name without an address gives an
/// [`UnresolvedName`].
pub fn resolve(text: &str) -> anyhow::Result<SocketAddr> {
    let is_name = is_name_with_port(text.trim());
    let why = || match is_name {
        true => format!("cannot look up the name {text:?}"),
        false => format!("{text:?} is not an address (127.0.0.1:20160)"),
    };
    let addresses = text.trim().to_socket_addrs().with_context(why);
    match addresses.and_then(|mut addresses| addresses.next().with_context(why)) {
        Err(error) if is_name => Err(UnresolvedName(error).into()),
        result => result,
    }
}

/// Whether the error of a configuration file is at a well-formed name, which can only have failed
/// to resolve. The parser keeps an error's position, but not its type.
#[inline]
pub(super) fn is_at_name(error: &toml::de::Error, file: &str) -> bool {
    /// The settings that are resolved while the file is read.
    #[derive(serde::Deserialize)]
    struct Addresses {
        listen: Option<Spanned<Value>>,
        status: Option<Spanned<Value>>,
    }

    let Ok(Addresses { listen, status }) = toml::from_str::<Addresses>(file) else { return false };
    let failed = [listen, status].into_iter().flatten().find(|it| Some(it.span()) == error.span());
    failed.is_some_and(|it| it.get_ref().as_str().map(str::trim).is_some_and(is_name_with_port))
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
    use std::collections::BTreeMap;

    #[test]
    fn only_a_well_formed_name_can_get_an_address_later() {
        for name in ["store-1:20160", "store_1.example.:0", "10-0-0-1.pod.local:1"] {
            assert!(is_name_with_port(name), "{name}");
        }
        for wrong in ["a", ":1", "a:", "a:70000", "10.0.0.300:1", "a..b:1", "a b:1", "http://a:1"] {
            assert!(!is_name_with_port(wrong), "{wrong}");
        }
    }

    #[test]
    fn an_error_of_the_file_is_at_a_name_only_in_the_value_of_an_address() {
        for (file, expected) in [
            ("listen = 'a:1'", true),
            ("status = ' a:1'\n[tree]\nx = 1", true),
            ("listen = 'a'\nstatus = 'a:1'", false),
            ("listen = 7", false),
            ("cores = 'a:1'\nlisten = 'a:1'", false),
        ] {
            // No value is a boolean, so the first one is refused, and no name is looked up.
            let error = toml::from_str::<BTreeMap<String, bool>>(file).unwrap_err();
            assert_eq!(is_at_name(&error, file), expected, "{file}");
        }
    }
}
