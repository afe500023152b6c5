//! The TCP sockets of the stores, as ss(8) shows them. Other programs' traffic does not count.

use crate::server::{Server, output};
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;

/// A socket's own address, and that of its peer.
type SocketAddresses = (SocketAddr, SocketAddr);

/// The connected sockets of all stores at one moment.
pub(crate) struct Sockets(BTreeMap<SocketAddresses, Socket>);

#[derive(Clone, Copy, Default)]
struct Socket {
    process: u32,
    /// The kernel's counts of segments, which wrap around.
    sent: u32,
    received: u32,
}

impl Sockets {
    pub(crate) fn read(stores: &[Server]) -> Result<Self> {
        let words = "--tcp --numeric --processes --info --oneline --no-header state established";
        let printed = output(Command::new("ss").args(words.split(' ')))
            .context("sockets are counted by `ss` of the package iproute2")?;
        Ok(Self::parse(&printed, &stores.iter().map(Server::id).collect::<Vec<_>>()))
    }

    fn parse(printed: &str, stores: &[u32]) -> Self {
        let all = printed.lines().filter_map(parse_line);
        Self(all.filter(|(_, socket)| stores.contains(&socket.process)).collect())
    }

    /// The packets between stores and clients since `before`, in both directions and with bare
    /// acknowledgements. Connections that have ended meanwhile do not count.
    pub(crate) fn client_packets_since(&self, before: &Self) -> f64 {
        let mut packets = 0.0;
        for (&(own, peer), socket) in &self.0 {
            let is_between_stores = self.0.contains_key(&(peer, own));
            if !is_between_stores {
                let earlier = before.0.get(&(own, peer)).copied().unwrap_or_default();
                packets += f64::from(socket.sent.wrapping_sub(earlier.sent));
                packets += f64::from(socket.received.wrapping_sub(earlier.received));
            }
        }
        packets
    }
}

fn parse_line(line: &str) -> Option<(SocketAddresses, Socket)> {
    let mut addresses = line.split_whitespace().filter_map(|word| word.parse().ok());
    let ends = (addresses.next()?, addresses.next()?);
    let words = || line.split([' ', '\t', ',']);
    let number = |name: &str| words().find_map(|word| word.strip_prefix(name)?.parse().ok());
    // `ss` leaves out counters that are 0.
    let [sent, received] = ["segs_out:", "segs_in:"].map(|name| number(name).unwrap_or(0));
    Some((ends, Socket { process: number("pid=")?, sent, received }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Store 1 is connected to itself, to stores 2 and 3, and to the client 11, which has another
    /// connection to a stranger. Each socket has sent and received so many packets.
    fn sockets(packets: u32) -> Sockets {
        let line = |process, own, peer| {
            format!(
                "0   0   127.0.0.1:{own} 127.0.0.1:{peer} users:((\"a b\",pid={process},fd=31)) \
                 wscale:10,10 data_segs_out:1 segs_out:{packets} segs_in:{packets} minrtt:0.007\n"
            )
        };
        let pairs = (100..).zip([(1, 1), (1, 2), (3, 1), (11, 1), (11, 12)]);
        let lines = pairs.flat_map(|(port, (from, to))| [line(from, port, to), line(to, to, port)]);
        Sockets::parse(&lines.collect::<String>(), &[1, 2, 3])
    }

    #[test]
    fn only_packets_between_a_store_and_a_client_count() {
        let packets = sockets(15).client_packets_since(&sockets(5));
        assert_eq!(packets.to_string(), "20");
    }
}
