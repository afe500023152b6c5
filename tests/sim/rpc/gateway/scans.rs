//! A scan shows its transaction's writes as they were when it began.

use super::transactions::{begin, pipeline, put, with_host};
use super::{Client, keys};
use pinion_capnp::client::RemoteTransaction;
use pinion_capnp::txn::Failure::Refused;
use pinion_capnp::txn::ScanKeys;
use pinion_capnp::txn::server_txn::{Reply, ServerTxnResult, Step};
use pinion_client::{
    Changes, Operation, Refusal, ThinClient, Timestamp, Transaction, TxnOptions, TxnRange,
    TxnRefusal, TxnScan,
};
use pinion_txn::{Change, Key, Mutation};
use pinion_workload::Random;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// A scan under way, with the pairs that it must still return.
struct ExpectedScan {
    rest: TxnRange,
    pairs: VecDeque<(Vec<u8>, Vec<u8>)>,
}

impl ExpectedScan {
    fn new(random: &mut Random, all: &[Vec<u8>], model: &Model) -> Self {
        let start = all[random.index(all.len() / 2)].clone();
        let end = all.get(all.len() / 2 + random.index(all.len())).cloned().unwrap_or_default();
        let (is_reverse, keys_only) = (random.below(2) == 0, random.below(4) == 0);
        let limit = 1 + random.index(all.len());
        let mut pairs = Vec::from_iter(model.clone());
        pairs.retain(|(key, _)| *key >= start && (end.is_empty() || *key < end));
        if is_reverse {
            pairs.reverse();
        }
        pairs.truncate(limit);
        if keys_only {
            for (_, value) in &mut pairs {
                value.clear();
            }
        }
        let range = TxnRange::new(&start, &end).reverse(is_reverse).keys_only(keys_only);
        Self { rest: range.limit(limit).bytes_max(1 + random.index(8)), pairs: pairs.into() }
    }

    /// Checks the next page, and returns the scan unless it has ended.
    async fn advance(mut self, transaction: &Transaction) -> Option<Self> {
        let page = transaction.scan_page(&self.rest).await.unwrap();
        for pair in &page.pairs {
            assert_eq!(self.pairs.pop_front(), Some((pair.key.clone(), pair.value.to_vec())));
        }
        let rest = self.rest.after(&page);
        assert!(rest.is_some() || self.pairs.is_empty(), "{:?} are missing", self.pairs);
        Some(Self { rest: rest?, ..self })
    }
}

async fn play_round(client: &Client, random: &mut Random, model: &mut Model, round: u8) {
    let all: Vec<_> = keys().iter().flat_map(|it| [vec![it[0]], vec![it[0], 7]]).collect();
    let transaction = client.begin(TxnOptions::default()).await.unwrap();
    transaction.set_pessimistic(round % 2 == 1);
    let mut scans = Vec::new();
    for step in 0..80 {
        let key = &all[random.index(all.len())];
        match random.below(10) {
            0 | 1 => {
                transaction.put(key, &[round, step]).unwrap();
                model.insert(key.clone(), vec![round, step]);
            }
            2 => {
                transaction.delete(key).unwrap();
                model.remove(key);
            }
            3 | 4 => {
                transaction.compute(key, Operation::append(&[step])).unwrap();
                model.entry(key.clone()).or_default().push(step);
            }
            5 => {
                let value = transaction.get(key).await.unwrap();
                assert_eq!(value.as_deref(), model.get(key).map(Vec::as_slice));
            }
            6 => scans.extend(ExpectedScan::new(random, &all, model).advance(&transaction).await),
            _ if scans.is_empty() => {}
            _ => {
                let scan: ExpectedScan = scans.swap_remove(random.index(scans.len()));
                scans.extend(scan.advance(&transaction).await);
            }
        }
    }
    while let Some(scan) = scans.pop() {
        scans.extend(scan.advance(&transaction).await);
    }
    transaction.commit().await.unwrap();
}

#[test]
fn interleaved_scans_agree_with_copies_of_a_map() {
    with_host(1, async |_, client, _| {
        let (mut random, mut model) = (Random::new(1), Model::new());
        for round in 0..12 {
            play_round(client, &mut random, &mut model, round).await;
        }
    });
}

#[test]
fn a_scan_begins_at_its_call_and_not_at_its_first_poll() {
    with_host(1, async |cluster, client, _| {
        client.atomic_write(Changes::default().put(b"c", b"stored")).await.unwrap();
        let all = || TxnScan { start: Vec::new(), end: Vec::new(), limit: usize::MAX };
        let earlier = [(b"a".to_vec(), "old".into()), (b"c".to_vec(), "stored".into())];

        let transaction = client.begin(TxnOptions::default()).await.unwrap();
        transaction.put(b"a", b"old").unwrap();
        let scan = transaction.scan(all());
        for key in keys() {
            transaction.put(&key, b"new").unwrap();
        }
        assert_eq!(scan.await.unwrap(), earlier);

        let address = cluster.stores[1].address();
        let thin = ThinClient::connect(address, Duration::from_secs(10)).await.unwrap();
        let transaction = thin.begin().unwrap();
        transaction.put(b"a", b"old");
        let scan = transaction.scan(all());
        for key in keys() {
            transaction.put(&key, b"new");
        }
        assert_eq!(scan.await.unwrap(), earlier);
        assert_eq!(transaction.scan(all()).await.unwrap().len(), keys().len());
    });
}

fn begin_scan(id: u32, start: &str) -> Step {
    Step::BeginScan(id, start.into(), Vec::new())
}

fn page(id: u32, start: &str) -> Step {
    let scan = ScanKeys {
        start: start.into(),
        end: Vec::new(),
        read_ts: Timestamp::ZERO,
        limit: 1,
        bytes_max: 0,
        is_reverse: false,
        keys_only: false,
    };
    Step::ContinueScan(id, Box::new(scan))
}

fn is_invalid(answer: &ServerTxnResult) -> bool {
    matches!(answer, Err(Refused(TxnRefusal::Store(Refusal::InvalidArgument(_)))))
}

#[test]
fn a_store_refuses_a_page_that_it_cannot_show_as_it_was() {
    with_host(1, async |_, _, host| {
        let transaction = begin(&host);
        let [zero, unknown] = pipeline(&transaction, [begin_scan(0, "a"), page(1, "a")]).await;
        assert!(is_invalid(&zero) && is_invalid(&unknown), "{zero:?} {unknown:?}");
        let steps = [begin_scan(1, "a"), Step::Write(vec![put("c", "1")]), page(1, "b")];
        let [_, _, later] = pipeline(&transaction, steps).await;
        assert!(matches!(&later, Ok(Reply::Page(page, _)) if page.pairs.is_empty()), "{later:?}");
        let steps = [page(1, "a"), Step::EndScan(1), page(1, "b"), Step::Commit];
        let [passed, _, ended, commit] = pipeline(&transaction, steps).await;
        assert!(is_invalid(&passed) && is_invalid(&ended), "{passed:?} {ended:?}");
        assert!(commit.is_ok(), "{commit:?}");
    });
}

/// Begins a scan at `start`, and replaces the megabyte of the key `b`, until that fails.
async fn replace_under_scans(to: &RemoteTransaction, start: &str, ends: bool) -> ServerTxnResult {
    let value = Change::Put(vec![0; 1 << 20].into());
    for id in 1..=20 {
        let write = Step::Write(vec![Mutation::new(Key::new(b"b"), value.clone())]);
        let [_, written] = pipeline(to, [begin_scan(id, start), write]).await;
        written?;
        if ends {
            assert_eq!(pipeline(to, [Step::EndScan(id)]).await, [Ok(Reply::Done)]);
        }
    }
    Ok(Reply::Done)
}

#[test]
fn a_replaced_change_counts_only_while_a_scan_may_show_it() {
    with_host(1, async |_, _, host| {
        assert_eq!(replace_under_scans(&begin(&host), "a", true).await, Ok(Reply::Done));
        assert_eq!(replace_under_scans(&begin(&host), "c", false).await, Ok(Reply::Done));
        let kept = replace_under_scans(&begin(&host), "a", false).await;
        assert!(matches!(kept, Err(Refused(TxnRefusal::TooLarge { .. }))), "{kept:?}");
    });
}
