//! Lists of stores, as `--join` takes them.

use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// Stores, each as `HOST:PORT`. Names of hosts are looked up when they are needed, not here.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "toml::Value", into = "String")]
pub struct StoreList(pub(crate) Vec<String>);

impl StoreList {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromStr for StoreList {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let stores: Vec<String> = text
            .split(',')
            .map(|store| store.trim().to_owned())
            .filter(|store| !store.is_empty())
            .collect();
        match stores.iter().find(|store| !is_address(store)) {
            Some(store) => Err(format!("{store:?} is not HOST:PORT (store-1.example:20160)")),
            None => Ok(Self(stores)),
        }
    }
}

fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    // An IPv6 address stands in brackets.
    let is_host = !host.is_empty() && (!host.contains(':') || host.starts_with('['));
    is_host && port.parse::<u16>().is_ok_and(|port| port != 0)
}

impl TryFrom<toml::Value> for StoreList {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        super::spelling::list(value)?.parse()
    }
}

impl From<StoreList> for String {
    fn from(list: StoreList) -> Self {
        list.0.join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_hosts_with_ports() {
        let list: StoreList = "a.example:1, 10.0.0.1:20160,[::1]:7,".parse().unwrap();
        assert_eq!(list.0, ["a.example:1", "10.0.0.1:20160", "[::1]:7"]);
        assert_eq!(String::from(list), "a.example:1,10.0.0.1:20160,[::1]:7");
        for wrong in ["nonsense", ":1", "a:0", "a:70000", "::1:7", "a:1,b"] {
            assert!(wrong.parse::<StoreList>().is_err(), "{wrong}");
        }
    }
}
