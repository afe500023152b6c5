//! Lets the configuration file spell names and addresses as the flags do.

use anyhow::Context as _;
use clap::ValueEnum;
use serde::de::{Deserialize as _, Deserializer, Error as _};
use std::net::{SocketAddr, ToSocketAddrs as _};

/// The first address that `HOST:PORT` stands for.
pub(crate) fn resolve(text: &str) -> anyhow::Result<SocketAddr> {
    let mut addresses = text
        .trim()
        .to_socket_addrs()
        .with_context(|| format!("{text:?} is not an address (127.0.0.1:20160)"))?;
    addresses.next().with_context(|| format!("{text:?} stands for no address"))
}

/// The choice of this name, in any letter case.
pub(crate) fn choose<T: ValueEnum>(name: &str) -> Result<T, String> {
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
