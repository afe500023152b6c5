//! Sectors, bytes and bits of every kind of file are damaged, on a single store and beside
//! replicas. A read gives the last acknowledged value, or fails.
//!
//! Only the last write of a log is excused, because a start cannot tell its damage from a torn
//! write. Each round begins with the same disks.

use super::{DamageBed, FAMILY, SOON, allow_forks, files, play};
use crate::support::coverage::Coverage;
use crate::support::removals::below;
use crate::support::seeds;
use futures_util::future::join_all;
use pinion_capnp::{Context, RawCall, RawReply, RawRequest, ReadFrom};
use pinion_client::{Cluster as Client, ErrorKind, TxnOptions, Zone};
use pinion_runtime::{fs, random_u64, sleep};
use pinion_shard::testing;
use std::collections::BTreeMap;
use std::path::Path;

const SECTOR: usize = 512;
/// How the names of each kind of file end. The logs come twice, because their damage varies most.
const KINDS: [&[&str]; 6] = [
    &[".log"],
    &[".arc"],
    &["MANIFEST"],
    &[".log"],
    &[".sst"],
    &["positions", "stores", "pulse", "scrub"],
];
/// The number of stores, and how many are damaged.
const SHAPES: [(usize, usize); 4] = [(1, 1), (3, 1), (1, 1), (3, 3)];
/// Damage that changes a CRC-32 as a change of its last byte alone would.
const DISGUISED: [u8; 6] = [0x41, 0x06, 0x71, 0xdb, 0x01, 0xff];
/// Transactions hand one token from each account to the next.
const ACCOUNTS: u8 = 4;

/// The key of the last write before the kill, and its value before that write.
type TornWrite = (Vec<u8>, Vec<u8>);

impl DamageBed<'_> {
    /// Overwrites keys, so that a lost entry would bring an older value back.
    async fn overwrite(&mut self) -> TornWrite {
        let (client, mut last) = (self.connect().await, TornWrite::default());
        for holder in 0..ACCOUNTS {
            let txn = client.begin(TxnOptions::default()).await.unwrap();
            txn.put(&[holder.saturating_sub(1)], &[0]).unwrap();
            txn.put(&[holder], &[1]).unwrap();
            txn.commit().await.unwrap();
        }
        for _ in 0..20 {
            let key = self.model.keys().nth(below(self.model.len())).unwrap().clone();
            let value = noise(1 + below(2000));
            client.put(FAMILY, &key, &value, None).await.unwrap();
            last = (key.clone(), self.model.insert(key, value).unwrap());
        }
        last
    }

    /// Demands the last value of each key that can be read. Returns how many reads have failed.
    async fn demand_true_reads(&self, torn: Option<&TornWrite>) -> usize {
        let (client, mut failed) = (self.connect().await, 0);
        let reads = join_all(self.model.keys().map(|key| client.get(FAMILY, key))).await;
        for (read, (key, value)) in reads.into_iter().zip(&self.model) {
            match read {
                Ok(read) => {
                    let read = read.unwrap_or_default();
                    let is_torn = torn.is_some_and(|torn| torn.0 == *key && torn.1 == read);
                    assert!(read == value || is_torn, "{} is wrong", key.escape_ascii());
                }
                Err(error) => {
                    let is_clear = error.kind() == ErrorKind::Corruption;
                    assert!(is_clear || self.cluster.stores.len() > 1, "{error}");
                    failed += 1;
                }
            }
        }
        self.demand_true_replica_reads(torn).await;
        failed + failed_accounts(&client).await
    }

    /// The same for reads that the first store may answer without being the leader.
    async fn demand_true_replica_reads(&self, torn: Option<&TornWrite>) {
        let shards = self.cluster.stores[0].shards();
        if shards.is_empty() {
            return;
        }
        let peers: Vec<_> = shards.iter().flat_map(testing::peers).collect();
        let connection = self.cluster.client(0).await;
        let check = async |(key, value): (&Vec<u8>, &Vec<u8>)| {
            let stored = Zone::Raw.stored(key);
            let Some(peer) = peers.iter().find(|it| it.region.contains(&stored)) else { return };
            let (region, read_from) = (peer.region.id, ReadFrom::Replica);
            let context = Some(Box::new(Context { region, read_from, ..Context::default() }));
            let get = RawRequest::new(RawCall::Get { family: FAMILY, key: key.clone() });
            if let Ok(RawReply::Value(read)) = connection.call(&RawRequest { context, ..get }).await
            {
                let read = read.unwrap_or_default();
                let is_torn = torn.is_some_and(|torn| torn.0 == *key && torn.1 == read);
                assert!(read == value || is_torn, "{} is wrong on a replica", key.escape_ascii());
            }
        };
        join_all(self.model.iter().map(check)).await;
    }

    /// Damages a file of each of the first stores, and starts all stores. Returns the outcome.
    async fn round(
        &self,
        kind: &'static [&str],
        harmed: usize,
        torn: Option<&TornWrite>,
    ) -> &'static str {
        let stores = self.cluster.stores.len();
        let mut has_refused = false;
        for index in 0..stores {
            if index < harmed {
                self.on(index, harm(kind)).await;
            }
            has_refused |= self.start(index).await.is_err();
        }
        if has_refused && harmed == stores {
            return "refused starts";
        }
        sleep(if stores == 1 { SOON / 5 } else { SOON }).await;
        let failed = self.demand_true_reads(torn).await;
        if harmed < stores {
            // A read may be the first to find a damaged table.
            sleep(if failed > 0 { SOON } else { SOON / 10 }).await;
            assert_eq!(self.demand_true_reads(torn).await, 0, "other stores have a sound copy");
            return "reads from sound copies";
        }
        if failed == 0 {
            return "starts without a loss";
        }
        // The next start has no excuse either.
        self.kill(0);
        self.start(0).await.unwrap();
        sleep(SOON / 5).await;
        self.demand_true_reads(torn).await;
        "failed reads"
    }
}

/// Demands that only the last account has the token. Returns how many reads have failed.
async fn failed_accounts(client: &Client) -> usize {
    let Ok(txn) = client.begin(TxnOptions::default()).await else { return 1 };
    for account in 0..ACCOUNTS {
        let Ok(read) = txn.get(&[account]).await else { return 1 };
        let expected = [u8::from(account + 1 == ACCOUNTS)];
        assert_eq!(read.as_deref(), Some(&expected[..]), "account {account}");
    }
    0
}

fn noise(len: usize) -> Vec<u8> {
    std::iter::repeat_with(random_u64).flat_map(u64::to_le_bytes).take(len).collect()
}

/// Damages a file of a kind, if there is one, at an offset that is in use.
async fn harm(kind: &[&str]) {
    let mut contents = BTreeMap::new();
    for path in files(kind).await {
        let bytes = fs::read(&path).await.unwrap();
        if bytes.iter().any(|byte| *byte != 0) {
            contents.insert(path, bytes);
        }
    }
    let chosen = below(contents.len().max(1));
    if let Some((path, bytes)) = contents.into_iter().nth(chosen) {
        harm_file(&path, bytes).await;
    }
}

async fn harm_file(path: &Path, mut bytes: Vec<u8>) {
    let at = std::iter::repeat_with(|| below(bytes.len())).find(|at| bytes[*at] != 0).unwrap();
    let (start, way) = (at / SECTOR * SECTOR, below(5));
    let sector = start..bytes.len().min(start + SECTOR);
    log::warn!("-- {} is harmed at {at} in way {way}", path.display());
    match way {
        0 => bytes[sector.clone()].copy_from_slice(&noise(sector.len())),
        1 => bytes[sector].fill(0),
        2 => bytes[at] ^= noise(1)[0].max(1),
        3 => bytes[at] ^= 1 << below(8),
        _ => bytes[at..].iter_mut().zip(DISGUISED).for_each(|(byte, change)| *byte ^= change),
    }
    fs::write_atomically(path, &bytes).await.unwrap();
}

async fn scenario(mut bed: DamageBed<'_>, harmed: usize) -> Coverage {
    let (cluster, mut reached) = (bed.cluster, Coverage::default());
    let last = bed.overwrite().await;
    // An idle log writes an empty group, so that its last write has no entry.
    let torn = (below(2) == 0).then_some(&last);
    if torn.is_none() {
        sleep(SOON / 10).await;
    }
    allow_forks();
    let kill_all = || {
        for (index, store) in cluster.stores.iter().enumerate().filter(|(_, it)| it.host.is_up()) {
            cluster.end_incarnation(index);
            store.host.kill();
        }
    };
    kill_all();
    let disks: Vec<_> = cluster.stores.iter().map(|store| store.host.copy_disk()).collect();
    for kind in KINDS {
        for (store, disk) in cluster.stores.iter().zip(&disks) {
            store.host.restore_disk(disk);
            store.host.start();
        }
        reached.add(bed.round(kind, harmed, torn).await, 1);
        kill_all();
    }
    reached
}

#[test]
fn damage_never_becomes_data() {
    let reached = seeds::play("damage_never_becomes_data", 8, u64::MAX, |seed| {
        let (stores, harmed) = SHAPES[usize::try_from(seed).unwrap() % SHAPES.len()];
        let mut reached = Coverage::default();
        play(seed, stores, false, async |bed| reached = scenario(bed, harmed).await);
        reached
    });
    println!("{reached}");
    let outcomes = ["failed reads", "starts without a loss", "reads from sound copies"];
    let counts = outcomes.map(|outcome| reached.get(outcome));
    let rounds = counts.iter().sum::<u64>() + reached.get("refused starts");
    // A short run may miss an outcome.
    assert!(rounds < 8 * KINDS.len() as u64 || !counts.contains(&0), "{reached}");
}
