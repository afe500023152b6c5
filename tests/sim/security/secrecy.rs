//! No byte that a user with a prefix receives holds a key or a value of others.

use super::{FAMILY, SECOND, with_secure};
use crate::support::security::of;
use bytes::Bytes;
use futures_util::io::{AsyncRead, AsyncWrite};
use futures_util::join;
use pinion_capnp::admin::{FindRegion, Regions};
use pinion_capnp::txn::server_txn::{Begin, Single, Source, Step};
use pinion_capnp::txn::{InRegion, ScanKeys};
use pinion_capnp::watch::Next;
use pinion_capnp::{Client as Connection, Context, RawCall, RawRequest};
use pinion_client::{
    Cluster, MergeRegions, RegionId, Scan, Timestamp, Transaction, TxnOptions, WatchFrom,
    WatchRange, Zone,
};
use pinion_runtime::sleep;
use pinion_security::{Kind, Stream};
use pinion_txn::command::{CommitPath, Prewrite};
use pinion_txn::{Change, Key, Mutation};
use pinion_types::Epoch;
use pinion_workload::Random;
use std::cell::{Cell, RefCell};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{self, Poll, ready};

/// All keys and values of others have this. It is long, because encodings cut it into pieces.
const MARK: &[u8] = b"ZQZQZQZQZQZQZQZQ";

/// A stream that keeps all that it has read.
struct Tap(Stream, Rc<RefCell<Vec<u8>>>);

impl AsyncRead for Tap {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(Pin::new(&mut self.0).poll_read(context, buffer))?;
        self.1.borrow_mut().extend(&buffer[..count]);
        Poll::Ready(Ok(count))
    }
}

impl AsyncWrite for Tap {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_close(cx)
    }
}

fn own_key(random: &mut Random) -> Vec<u8> {
    format!("m/{}", random.below(4)).into_bytes()
}

/// A key before, between or after the user's prefixes, some of them very near.
fn other_key(random: &mut Random) -> Vec<u8> {
    [["a", "m", "m.", "m0", "n", "z"][random.index(6)].as_bytes(), MARK].concat()
}

/// Writes and reshapes, with transactions that have keys of both kinds.
async fn disturb(admin: &Cluster, mut random: Random, ends: &Cell<bool>) {
    while !ends.get() {
        let (own, other) = (own_key(&mut random), other_key(&mut random));
        let zone = [Zone::Raw, Zone::Transactional][random.index(2)];
        let work = async |transaction: &Transaction| {
            transaction.put(&other, MARK)?;
            transaction.put(&own, b"1")
        };
        match random.below(8) {
            0 | 1 => drop(admin.split_in(zone, std::slice::from_ref(&other)).await),
            2 => drop(admin.split_in(zone, std::slice::from_ref(&own)).await),
            3 => {
                let regions = admin.regions().await.unwrap();
                let left = random.index(regions.len() - 1);
                let regions = [left, left + 1].map(|index| regions[index].region.id);
                let merge = admin.merge(MergeRegions { regions, dry_run: false });
                pinion_runtime::time::timeout(SECOND, Box::pin(merge)).await;
            }
            4 => drop(admin.delete_range(FAMILY, &[b"a", MARK].concat(), &other).await),
            5 => drop(admin.put(FAMILY, &other, MARK, None).await),
            _ => drop(admin.transact(TxnOptions::default(), work).await),
        }
        sleep(SECOND / 10).await;
    }
}

/// Makes calls of one kind, with the user's own keys unless `is_bold`.
async fn call(store: &Connection, kind: usize, is_bold: bool, random: &mut Random) {
    let mut bound = |own: &[u8]| match is_bold && random.below(3) == 0 {
        true => [&b""[..], b"a", b"m", b"m1", b"z"][random.index(5)].to_vec(),
        false => own.to_vec(),
    };
    let (start, end, key) = (bound(b"m/"), bound(b"m0"), own_key(random));
    let epoch = (random.below(2) == 0).then(|| Epoch { conf_ver: 1, version: random.below(3) });
    let context = Context { region: RegionId(1 + random.below(40)), epoch, ..Context::default() };
    let reverse = random.below(2) == 0;
    let scan =
        Scan { start: start.clone(), end: end.clone(), limit: 1, reverse, ..Scan::default() };
    match kind {
        0 => {
            for call in [RawCall::Scan(scan), RawCall::Get { family: FAMILY, key }] {
                let context = (random.below(4) > 0).then(|| Box::new(context));
                drop(store.call(&RawRequest { context, deadline: None, call }).await);
            }
        }
        1 => drop(store.ask(&Regions { start: Zone::Raw.stored(&start), limit: 2 }).await),
        2 => drop(store.ask(&FindRegion { stored_key: Zone::Raw.stored(&start) }).await),
        3 | 4 => {
            let range = [WatchRange::raw, WatchRange::txn][kind - 3](&start, &end);
            let mut next = Next::new(range, WatchFrom::Now);
            next.wait = SECOND / 5;
            for _ in 0..3 {
                let Ok(Ok(batch)) = store.ask_watch(&next).await else { break };
                next.from = WatchFrom::Position(batch.position);
            }
        }
        _ => {
            let (host, read_ts) = (store.host().await.unwrap(), Timestamp::ZERO);
            let (limit, bytes_max, keys_only) = (1, 1000, false);
            let scan =
                ScanKeys { start, end, read_ts, limit, bytes_max, is_reverse: reverse, keys_only };
            drop(host.call(Single::Scan(scan.clone(), Source::default())).await);
            let (transaction, key) = (host.begin(Begin::within(SECOND)).unwrap(), Key::new(&key));
            let put = Step::Write(vec![Mutation::new(key.clone(), Change::Put("1".into()))]);
            for step in [Step::Scan(scan), Step::Get(vec![key]), put, Step::Commit] {
                drop(transaction.call(&step).await);
                sleep(SECOND / 20).await;
            }
        }
    }
}

fn has_mark(bytes: &[u8]) -> bool {
    bytes.windows(4).any(|window| window == &MARK[..4])
}

/// Which kinds of calls have brought something of others.
fn leaks(seed: u64, kind: Kind) -> [bool; 6] {
    with_secure(seed, async |cluster, admin| {
        let (mut random, ends) = (Random::new(seed), Cell::new(false));
        for zone in [Zone::Raw, Zone::Transactional] {
            admin.split_in(zone, &[[b"m.", MARK].concat(), [b"m0", MARK].concat()]).await.unwrap();
        }
        let disturbance = disturb(admin, random.fork(), &ends);
        let calls = async {
            let mut leaks = [false; 6];
            for round in 0..120 {
                let address = cluster.stores[random.index(3)].address();
                let (stream, received) =
                    (of(kind, "app").connect(address).await.unwrap(), Rc::default());
                let store = Connection::over(Tap(stream, Rc::clone(&received))).await.unwrap();
                for _ in 0..if round % 6 == 0 { 10 } else { 1 } {
                    call(&store, round % 6, kind == Kind::Client, &mut random).await;
                }
                leaks[round % 6] |= has_mark(&received.borrow());
            }
            ends.set(true);
            leaks
        };
        join!(calls, disturbance).0
    })
}

#[test]
fn no_answer_to_a_user_has_a_key_or_a_value_of_others() {
    let played: u64 = crate::support::seeds::play("no_answer_to_a_user", 2, u64::MAX, |seed| {
        assert_eq!(leaks(seed, Kind::Client), [false; 6]);
        1
    });
    assert!(played > 0);
    // With the same keys, errors, regions and positions show an administrator those of others.
    assert_eq!(leaks(1, Kind::Admin)[..5], [true; 5]);
}

#[test]
fn a_lock_does_not_show_its_primary_key() {
    with_secure(1, async |cluster, admin| {
        let (primary, own) = (Key::new(&[b"a", MARK].concat()), Key::new(b"m/1"));
        let put = |key: &Key| Mutation::new(key.clone(), Change::Put(Bytes::from_static(MARK)));
        let start_ts = admin.timestamp().await.unwrap();
        let command = Prewrite {
            ttl_ms: 600_000,
            path: CommitPath::TwoPhase,
            mutations: vec![put(&primary), put(&own)],
            start_ts,
            read_ts: None,
            observed_ts: start_ts,
            primary,
        };
        let address = cluster.stores[0].address();
        let store = Connection::connect_with(address, &of(Kind::Admin, "admin")).await.unwrap();
        let header = pinion_capnp::txn::Header::default();
        store.ask_txn(&InRegion { header, command }).await.unwrap().unwrap();
        for kind in [Kind::Admin, Kind::Client] {
            let (stream, received) =
                (of(kind, "app").connect(address).await.unwrap(), Rc::default());
            let store = Connection::over(Tap(stream, Rc::clone(&received))).await.unwrap();
            let host = store.with_timeout(30 * SECOND).host().await.unwrap();
            let delete = vec![Mutation::new(own.clone(), Change::Delete)];
            let refusal = host.call(Single::AtomicWrite(delete)).await.unwrap().unwrap_err();
            assert!(refusal.to_string().contains("is locked"), "{refusal}");
            assert_eq!(has_mark(&received.borrow()), kind == Kind::Admin);
        }
    });
}
