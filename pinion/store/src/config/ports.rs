//! The ports of a store: one for each core, and one for the status pages.

use super::{Config, spelling};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

/// The default port of core 0.
pub(super) const FIRST_PORT: u16 = 20160;
/// The default port of the status pages, unless a core needs it.
const STATUS_PORT: u16 = 20180;

/// The setting `status`: `HOST:PORT`, or an IP address alone for the default port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum StatusAddress {
    /// An address with its port.
    Exact(SocketAddr),
    /// An address that takes the default port.
    DefaultPort(IpAddr),
}

impl Config {
    /// Where the status pages are.
    pub fn status_address(&self) -> SocketAddr {
        let ip = match self.status {
            Some(StatusAddress::Exact(address)) => return address,
            Some(StatusAddress::DefaultPort(ip)) => ip,
            None => Ipv4Addr::LOCALHOST.into(),
        };
        let port = match self.listen.port() {
            0 => 0,
            // The cores' ports grow upwards, so this one is free with any number of cores.
            first if self.core_at((ip, STATUS_PORT).into()).is_some() => first.min(FIRST_PORT) - 1,
            _ => STATUS_PORT,
        };
        SocketAddr::new(ip, port)
    }

    /// Whether the cores listen beyond loopback.
    pub(crate) fn is_exposed(&self) -> bool {
        !self.listen.ip().to_canonical().is_loopback()
    }

    /// Why the store cannot have all its ports, even alone on its machine.
    pub(crate) fn port_problem(&self) -> Option<String> {
        let (cores, first, status) = (self.core_count(), self.listen.port(), self.status_address());
        let last = usize::from(first).saturating_add(cores - 1);
        let needs =
            format!("listen is {}, and the cores need the ports {first} to {last}", self.listen);
        if first != 0 && u16::try_from(last).is_err() {
            return Some(format!("{needs}: the highest port is 65535"));
        }
        let core = self.core_at(status)?;
        Some(format!(
            "status is {status}, which overlaps with the port of core {core}: {needs}. Give \
             status another port, or an IP address alone"
        ))
    }

    /// The core whose listener excludes another one at `address`.
    fn core_at(&self, address: SocketAddr) -> Option<u16> {
        // The wildcard of IPv6 takes the addresses of IPv4 too.
        let covers = |one: IpAddr, other: IpAddr| {
            one == other || one.is_unspecified() && (one.is_ipv6() || other.is_ipv4())
        };
        let (own, other) = (self.listen.ip().to_canonical(), address.ip().to_canonical());
        let core = address.port().checked_sub(self.listen.port())?;
        let has_port = self.listen.port() != 0 && usize::from(core) < self.core_count();
        (has_port && (covers(own, other) || covers(other, own))).then_some(core)
    }
}

impl FromStr for StatusAddress {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        // The standard library reads `::1:8080` as a host with a port, so IPv6 needs brackets.
        match format!("{}:0", text.trim()).parse::<SocketAddr>() {
            Ok(address) => Ok(Self::DefaultPort(address.ip())),
            Err(_) => spelling::resolve(text).map(Self::Exact),
        }
    }
}

impl TryFrom<String> for StatusAddress {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse().map_err(|error| format!("{error:#}"))
    }
}

impl From<StatusAddress> for String {
    fn from(status: StatusAddress) -> Self {
        match status {
            StatusAddress::Exact(address) => address.to_string(),
            StatusAddress::DefaultPort(IpAddr::V4(ip)) => ip.to_string(),
            StatusAddress::DefaultPort(IpAddr::V6(ip)) => format!("[{ip}]"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::CORES_MAX;

    fn config(listen: &str, status: Option<&str>, cores: usize) -> Config {
        let status = status.map(|status| status.parse().unwrap());
        Config { listen: listen.parse().unwrap(), status, cores, ..Config::default() }
    }

    #[test]
    fn only_loopback_addresses_are_not_exposed() {
        let is_exposed = |ip| config(&format!("{ip}:20160"), None, 1).is_exposed();
        for ip in ["127.0.0.1", "127.9.8.7", "[::1]", "[::ffff:127.0.0.1]"] {
            assert!(!is_exposed(ip), "{ip}");
        }
        for ip in ["0.0.0.0", "[::]", "[::ffff:0.0.0.0]", "10.0.0.1", "[fe80::1]", "[::127.0.0.1]"]
        {
            assert!(is_exposed(ip), "{ip}");
        }
    }

    #[test]
    fn the_default_status_port_moves_only_if_a_core_needs_it() {
        for (listen, status, port_beyond_20) in [
            ("127.0.0.1:20160", None, 20159),
            ("0.0.0.0:20160", None, 20159),
            ("[::]:20160", None, 20159),
            ("192.0.2.1:20160", Some("0.0.0.0"), 20159),
            ("192.0.2.1:20160", Some("[::]"), 20159),
            ("192.0.2.1:20160", None, 20180),
            ("[::1]:20160", Some("0.0.0.0"), 20180),
            ("127.0.0.1:20181", None, 20180),
        ] {
            for cores in 1..=CORES_MAX {
                let config = config(listen, status, cores);
                let port = if cores > 20 { port_beyond_20 } else { 20180 };
                assert_eq!(config.status_address().port(), port, "{listen}, {cores} cores");
                assert_eq!(config.port_problem(), None);
                assert_eq!(config.status.map(String::from).as_deref(), status);
            }
        }
    }
}
