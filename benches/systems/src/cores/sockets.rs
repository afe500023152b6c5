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

/// Packets in both directions, bare acknowledgements included.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Packets {
    pub(super) between_stores: f64,
    pub(crate) with_clients: f64,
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

    /// The most connections that any store has to itself.
    pub(super) fn most_connections_to_itself(&self) -> usize {
        self.most(|store, peer| store == peer) / 2
    }

    /// The most sockets that any store has to other stores, whichever side dialled.
    pub(super) fn most_to_other_stores(&self) -> usize {
        self.most(|store, peer| store != peer)
    }

    /// The packets since `before`, without those of connections that have ended meanwhile.
    pub(crate) fn packets_since(&self, before: &Self) -> Packets {
        let mut packets = Packets::default();
        for (ends, socket) in &self.0 {
            let earlier = before.0.get(ends).copied().unwrap_or_default();
            let sent = f64::from(socket.sent.wrapping_sub(earlier.sent));
            let received = f64::from(socket.received.wrapping_sub(earlier.received));
            match self.peer(*ends) {
                // The other direction counts at the other end.
                Some(_) => packets.between_stores += sent,
                None => packets.with_clients += sent + received,
            }
        }
        packets
    }

    fn most(&self, counts: fn(u32, u32) -> bool) -> usize {
        let mut by_store = BTreeMap::<_, usize>::new();
        for (ends, socket) in &self.0 {
            if self.peer(*ends).is_some_and(|peer| counts(socket.process, peer)) {
                *by_store.entry(socket.process).or_default() += 1;
            }
        }
        by_store.into_values().max().unwrap_or(0)
    }

    /// The process at the other end, if it is a store.
    fn peer(&self, (own, peer): SocketAddresses) -> Option<u32> {
        self.0.get(&(peer, own)).map(|socket| socket.process)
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
    fn sockets_are_told_apart_by_the_process_at_their_other_end() {
        assert_eq!(sockets(1).most_connections_to_itself(), 1);
        assert_eq!(sockets(1).most_to_other_stores(), 2);
    }

    #[test]
    fn each_packet_of_a_store_counts_once() {
        let packets = sockets(15).packets_since(&sockets(5));
        assert_eq!(packets, Packets { between_stores: 60.0, with_clients: 20.0 });
    }
}
