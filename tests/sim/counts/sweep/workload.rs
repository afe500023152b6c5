//! The operations of the sweep, and the records that they use.

use crate::counts::bed::{TestBed, key, key_at};
use bytes::Bytes;
use pinion_capnp::txn::server_txn::Begin;
use pinion_capnp::{Client as Connection, RawRequest};
use pinion_client::{
    ColumnFamily, Error, Operations, Options, RawCall, RawReply, Scan, ThinClient, Transaction,
    TxnOptions, Zone,
};
use pinion_runtime::random_u64;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
/// The time of an operation, unless its load gives it less.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
const SCANNED_PAIRS: usize = 20;
/// Values are slices of at least so many random bytes, so that tables do not compress them.
const NOISE_BYTES_MIN: usize = 512 << 10;
pub(super) const LARGE_BYTES: usize = 64 << 10;
const COUNTER: &[u8] = b"count";
/// The bounds of one write of many records.
const FILL_BYTES_MAX: usize = 256 << 10;
const FILL_RECORDS_MAX: usize = 250;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Get,
    Put,
    Scan,
    /// A transaction that reads two records and swaps their values.
    Transfer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Routing {
    /// Our client sends each call to its leader.
    Routed,
    /// The first store forwards the calls and runs the transactions. The client repeats no call.
    Through,
}

/// One kind of operation on a set of records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub(super) operation: Operation,
    pub(super) route: Routing,
    pub(super) records: u64,
    pub(super) value_bytes: usize,
    pub(super) besides: TransferExtra,
}

/// What a transfer does besides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransferExtra {
    Nothing,
    /// Its records are random, so it may conflict with others.
    Collides,
    /// It adds to a key that all transfers share.
    Counts,
    /// It puts so many values of [`LARGE_BYTES`].
    Puts(usize),
}

impl Workload {
    pub(super) fn zone(self) -> Zone {
        if self.operation == Operation::Transfer { Zone::Transactional } else { Zone::Raw }
    }
}

/// The clients that run a workload.
pub(super) struct Clients {
    workload: Workload,
    routed: Vec<pinion_client::Cluster>,
    stock: Vec<Connection>,
    thin: Vec<ThinClient>,
    noise: Vec<u8>,
}

impl Clients {
    /// Connects so many clients of each kind, and writes the records.
    pub(super) async fn prepare(bed: &TestBed, workload: Workload, count: usize) -> Self {
        let mut routed: Vec<_> = bed.ours.iter().take(count).cloned().collect();
        let mut stock: Vec<_> = bed.stock.iter().take(count).cloned().collect();
        while routed.len() < count {
            let client = pinion_client::Cluster::connect(&[bed.address], Options::default()).await;
            routed.push(client.unwrap());
            stock.push(Connection::connect(bed.address).await.unwrap());
        }
        let mut thin = Vec::new();
        for _ in 0..count {
            thin.push(ThinClient::connect(bed.address, TIMEOUT).await.unwrap());
        }
        let noise_bytes = NOISE_BYTES_MIN.max(2 * workload.value_bytes);
        let mut noise = Vec::with_capacity(noise_bytes);
        while noise.len() < noise_bytes {
            noise.extend_from_slice(&random_u64().to_le_bytes());
        }
        let clients = Self { workload, routed, stock, thin, noise };
        clients.write((0..workload.records).map(key).collect(), workload.value_bytes).await;
        clients
    }

    /// Writes so many bytes at the start of the first region, where no operation reads them.
    pub(super) async fn write_ballast(&self, bytes: usize) {
        const VALUE_BYTES: usize = 32 << 10;
        let name = |number: usize| [key_at(1), number.to_be_bytes().to_vec()].concat();
        self.write((0..bytes / VALUE_BYTES).map(name).collect(), VALUE_BYTES).await;
    }

    async fn write(&self, keys: Vec<Vec<u8>>, value_bytes: usize) {
        let loader = &self.routed[0];
        for keys in keys.chunks((FILL_BYTES_MAX / value_bytes).clamp(1, FILL_RECORDS_MAX)) {
            if self.workload.zone() == Zone::Raw {
                let mut puts = Operations::default();
                for key in keys {
                    puts.put(FAMILY, key, self.value(value_bytes), None);
                }
                assert_eq!(loader.batch(puts).await.unwrap().first_error(), None);
            } else {
                let transaction = loader.begin(TxnOptions::default()).await.unwrap();
                for key in keys {
                    transaction.put(key, self.value(value_bytes)).unwrap();
                }
                transaction.commit().await.unwrap();
                loader.finish_cleanups().await.unwrap();
            }
        }
    }

    fn value(&self, bytes: usize) -> &[u8] {
        let start = usize::try_from(random_u64() % (self.noise.len() - bytes) as u64).unwrap();
        &self.noise[start..start + bytes]
    }

    /// Runs the operation with this number. Transfers with near numbers share no record, unless
    /// they [collide](TransferExtra::Collides).
    pub(super) async fn run(&self, number: u64, timeout: Duration) -> Result<(), Error> {
        let Workload { operation, route, records, value_bytes, besides } = self.workload;
        let client = usize::try_from(number).unwrap() % self.routed.len();
        // The first record lies before the ballast.
        let any_key = key(1 + random_u64() % (records - 1));
        let call = match operation {
            Operation::Get => RawCall::Get { family: FAMILY, key: any_key },
            Operation::Put => {
                let value = self.value(value_bytes).to_vec();
                RawCall::Put { family: FAMILY, key: any_key, value, ttl: None }
            }
            Operation::Scan => {
                RawCall::Scan(Scan { start: any_key, limit: SCANNED_PAIRS, ..Scan::default() })
            }
            Operation::Transfer => {
                let pair =
                    if besides == TransferExtra::Collides { random_u64() / 4 } else { number };
                let keys = [2 * pair, 2 * pair + 1].map(|record| key(record % records));
                let transfer =
                    Transfer { keys, besides, large: &self.noise[..LARGE_BYTES], timeout };
                return match route {
                    Routing::Routed => transfer.routed(&self.routed[client]).await,
                    Routing::Through => transfer.server_txn(&self.thin[client]).await,
                };
            }
        };
        let reply = match route {
            Routing::Routed => {
                let client = self.routed[client].with_timeout(timeout);
                client.call(call).await?
            }
            Routing::Through => {
                let client = self.stock[client].with_timeout(timeout);
                client.call(&RawRequest::new(call)).await.map_err(Error::Failed)?
            }
        };
        assert!(!matches!(reply, RawReply::Value(None)), "a record is missing");
        Ok(())
    }
}

struct Transfer<'a> {
    keys: [Vec<u8>; 2],
    besides: TransferExtra,
    large: &'a [u8],
    timeout: Duration,
}

impl Transfer<'_> {
    fn large_keys(&self) -> impl Iterator<Item = Vec<u8>> {
        let count = if let TransferExtra::Puts(count) = self.besides { count } else { 0 };
        (0..count).map(|number| [&self.keys[0][..], &number.to_be_bytes()].concat())
    }

    async fn routed(&self, client: &pinion_client::Cluster) -> Result<(), Error> {
        let [from, to] = &self.keys;
        let work = async |transaction: &Transaction| {
            let (source, target) =
                futures_util::try_join!(transaction.get(from), transaction.get(to))?;
            self.large_keys().try_for_each(|key| transaction.put(&key, self.large))?;
            if self.besides == TransferExtra::Counts {
                transaction.compute(COUNTER, pinion_client::Operation::add(1))?;
            }
            transaction.put(from, &target.unwrap())?;
            transaction.put(to, &source.unwrap())
        };
        let options = TxnOptions { timeout: self.timeout, ..TxnOptions::default() };
        client.transact(options, work).await.map(drop)
    }

    /// Only a transfer that shares keys has further tries.
    async fn server_txn(&self, client: &ThinClient) -> Result<(), Error> {
        let [from, to] = &self.keys;
        let transaction = client.begin_with(|options| *options = Begin::within(self.timeout))?;
        let shares_keys = matches!(self.besides, TransferExtra::Collides | TransferExtra::Counts);
        loop {
            let [source, target]: [Option<Bytes>; 2] = transaction.get([from, to]).await?;
            self.large_keys().for_each(|key| transaction.put(&key, self.large));
            if self.besides == TransferExtra::Counts {
                transaction.compute(COUNTER, pinion_client::Operation::add(1));
            }
            transaction.put(from, &target.unwrap());
            transaction.put(to, &source.unwrap());
            match transaction.try_commit().await {
                Err(error) if error.is_retryable() && shares_keys => {
                    transaction.restart();
                }
                committed => return committed.map(drop),
            }
        }
    }
}
