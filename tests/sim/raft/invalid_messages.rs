//! Invalid Raft messages: whoever reaches a store can open a link as another store, and send
//! anything.

use crate::support::cluster::{Cluster, Store};
use crate::support::scenario::{Scenario, region_of};
use pinion_capnp::client::{Client, ClientError};
use pinion_capnp::{LinkHello, Refusal, admin};
use pinion_capnp_server::link::{Frame, LinkClient, RegionMessage};
use pinion_raft::{Entry, Message, MessageKind};
use pinion_runtime::sim::{Config, run};
use pinion_shard::testing::{self, PeerState};
use pinion_types::{
    ColumnFamily, CoreId, LogIndex, Peer, PeerId, PeerRole, RegionId, StoreId, Term,
};
use std::time::Duration;

const KEY: &[u8] = b"precious";
/// How long a lie has to take effect.
const EFFECT: Duration = Duration::from_millis(300);

/// The second store of a cluster, which has no voter anywhere, speaks to the first.
struct FaultySender<'a> {
    cluster: &'a Cluster<'a>,
    client: Client,
    region: RegionId,
}

impl FaultySender<'_> {
    async fn hello(&self, from: StoreId) -> LinkHello {
        LinkHello {
            known_formats: pinion_capnp::KNOWN_FORMATS,
            cluster: self.client.ask(&admin::Info).await.unwrap().cluster,
            from,
            from_core: CoreId(0),
            to: Store::id(0),
            addresses: vec![self.cluster.stores[1].address().to_string()],
        }
    }

    /// The first store's peer of the region.
    fn victim(&self) -> PeerState {
        let peers = self.cluster.stores[0].shards().into_iter().flat_map(|s| testing::peers(&s));
        peers.into_iter().find(|peer| peer.region.id == self.region).expect("the region is there")
    }

    /// A message of a peer that is no member, in a later configuration.
    fn message(&self, message: Message) -> RegionMessage {
        let victim = self.victim();
        let own = victim.region.peer_on(Store::id(0)).unwrap();
        let from = Peer { id: PeerId(999), store: Store::id(1), ..Peer::default() };
        let mut epoch = victim.region.epoch;
        epoch.conf_ver += 1;
        let message = Message { from: from.id, to: own.id, ..message };
        let region = self.region;
        RegionMessage { region, epoch, from, to: own, message, ..RegionMessage::default() }
    }

    /// An entry that the first store is told to append, by a leader of a later term.
    fn append(&self, data: &'static [u8]) -> RegionMessage {
        let victim = self.victim();
        let term = Term(victim.term.0 + 5);
        let index = victim.applied;
        let entry = Entry { term, index: index.next(), data: data.into(), ..Entry::default() };
        self.message(Message {
            kind: MessageKind::Append,
            term,
            log_term: victim.term,
            index,
            commit: index.next(),
            entries: vec![entry],
            ..Message::default()
        })
    }

    fn lies(&self) -> Vec<(&'static str, RegionMessage)> {
        let vote = Message { kind: MessageKind::Vote, term: Term(8), ..Message::default() };
        let heartbeat = Message {
            kind: MessageKind::Heartbeat,
            term: Term(1 << 61),
            commit: LogIndex(1 << 61),
            ..Message::default()
        };
        let own = self.victim().own;
        let later = Peer { id: PeerId(own.0 + 1000), store: Store::id(0), ..Peer::default() };
        vec![
            ("gone", RegionMessage { gone: true, ..self.message(Message::default()) }),
            ("a later peer", {
                let message = self.message(vote.clone());
                RegionMessage {
                    to: later,
                    message: Message { to: later.id, ..vote.clone() },
                    ..message
                }
            }),
            ("a leader's entry", self.append(b"")),
            ("an entry that nobody can read", self.append(b"\x07garbage")),
            ("a term that cannot be", self.message(heartbeat)),
            ("region 0", RegionMessage { region: RegionId(0), ..self.message(vote.clone()) }),
            ("a new region", RegionMessage { region: RegionId(1 << 62), ..self.message(vote) }),
        ]
    }

    async fn check(&self, lie: &str) {
        let family = ColumnFamily::Default;
        let value = self.client.get(family, KEY).await;
        assert_eq!(value.unwrap_or_else(|error| panic!("{lie}: {error}")).unwrap(), "data");
        let written = self.client.put(family, b"other", lie.as_bytes(), None).await;
        written.unwrap_or_else(|error| panic!("after {lie}: {error}"));
    }
}

#[test]
fn the_only_voter_is_neither_removed_nor_led_by_others() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1, 1]);
        simulation.block_on(async {
            let client = cluster.client(0).await;
            client.put(ColumnFamily::Default, KEY, b"data", None).await.unwrap();
            let region = region_of(&cluster, KEY).expect("a region has the key");
            let liar = FaultySender { cluster: &cluster, client, region };
            let stranger = liar.hello(StoreId(77)).await;
            let refused = LinkClient::connect(cluster.stores[0].address(), &stranger).await;
            assert!(
                matches!(refused, Err(ClientError::Refused(Refusal::InvalidArgument(_)))),
                "a store that is not on the list gets no link"
            );
            let hello = liar.hello(Store::id(1)).await;
            let link = LinkClient::connect(cluster.stores[0].address(), &hello).await.unwrap();
            let all_ids = pinion_capnp_server::link::AllocateIds { count: u64::MAX / 2 };
            let refused = link.ask(&all_ids).await.unwrap_err();
            assert!(refused.to_string().contains("the number of new ids"), "{refused}");
            let term = liar.victim().term;
            for (what, lie) in liar.lies() {
                link.ask(&Frame { messages: vec![lie], liveness: None }).await.unwrap();
                pinion_runtime::sleep(EFFECT).await;
                liar.check(what).await;
                assert_eq!(liar.victim().term, term, "{what} changes no term");
            }
            // Nothing is left that a start could stumble over.
            cluster.stop(0).await;
            cluster.restart(0, 1).await;
            let client = cluster.client(0).await;
            let begun = pinion_runtime::now();
            let liar = FaultySender { client, ..liar };
            while liar.client.get(ColumnFamily::Default, KEY).await.is_err() {
                assert!(begun.elapsed() < Duration::from_secs(5), "the region is led again");
                pinion_runtime::sleep(Duration::from_millis(20)).await;
            }
            liar.check("all of them").await;
        });
    });
}

/// Changes some fields of a lie at random. The sender stays a peer that the region does not have.
fn garbled(mut lie: RegionMessage) -> RegionMessage {
    use MessageKind::{Append, AppendResponse, Heartbeat, PreVote, TimeoutNow, Vote};
    const KINDS: [MessageKind; 6] = [Append, AppendResponse, Heartbeat, PreVote, TimeoutNow, Vote];
    for _ in 0..3 {
        let [field, choice, ..] = pinion_runtime::random_u64().to_le_bytes();
        let number = [0, 1, 7, 1 << 20, 1 << 61, u64::MAX][usize::from(choice % 6)];
        match field % 9 {
            0 => lie.message.kind = KINDS[usize::from(choice % 6)],
            1 => lie.message.term = Term(number),
            2 => lie.message.index = LogIndex(number),
            3 => lie.message.commit = LogIndex(number),
            4 => lie.epoch.conf_ver = number,
            5 => lie.epoch.version = number,
            6 => lie.from_core = CoreId(choice.into()),
            7 => lie.gone = true,
            _ => lie.message.entries.clear(),
        }
    }
    lie
}

#[test]
fn a_region_with_a_leader_hears_no_stranger() {
    for leader in [0, 2] {
        run(Config::new(2), |simulation| {
            let cluster = Cluster::start(simulation, &[1, 1, 1]);
            simulation.block_on(async {
                let client = cluster.client(0).await;
                client.put(ColumnFamily::Default, KEY, b"data", None).await.unwrap();
                let region = region_of(&cluster, KEY).expect("a region has the key");
                let liar = FaultySender { cluster: &cluster, client, region };
                let voters = |peer: &PeerState| {
                    peer.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count()
                };
                while voters(&liar.victim()) < 3 {
                    pinion_runtime::sleep(EFFECT).await;
                }
                Scenario { cluster: &cluster, region }.transfer(Store::id(leader)).await;
                pinion_runtime::sleep(EFFECT).await;
                let hello = liar.hello(Store::id(1)).await;
                let link = LinkClient::connect(cluster.stores[0].address(), &hello).await.unwrap();
                let before = liar.victim();
                for (what, lie) in liar.lies() {
                    let garbled = std::iter::repeat_n(lie.clone(), 500).map(garbled);
                    let messages = garbled.chain([lie]).collect();
                    link.ask(&Frame { messages, liveness: None }).await.unwrap();
                    pinion_runtime::sleep(EFFECT).await;
                    let after = liar.victim();
                    assert_eq!((after.own, after.term), (before.own, before.term), "{what}");
                    assert_eq!(after.applied, before.applied, "{what}");
                }
            });
        });
    }
}
