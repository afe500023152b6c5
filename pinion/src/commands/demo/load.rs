//! The load of `pinion demo --load`: raw gets and puts, and transfers between accounts. Most calls
//! go to a hot range, which moves back and forth over the keys.

use futures_util::future::{join, join_all};
use pinion_client::{
    Cluster, ColumnFamily, Credentials, Error, Options, Transaction, TxnOptions, Zone,
};
use pinion_runtime::{Instant, now, random_u64, sleep, time};
use pinion_store::view::{Keys, Summary};
use std::f64::consts::TAU;
use std::net::SocketAddr;
use std::time::Duration;

/// Keys in each zone.
const KEYS: u32 = 48_000;
/// The share of the calls that go to the hot range, and its share of the keys.
const HOT_CALLS: f64 = 0.9;
const HOT_KEYS: f64 = 0.3;
const PUTS: f64 = 0.1;
const VALUE: [u8; 100] = [b'v'; 100];
/// The mean pause of a caller. It leaves most of the machine to the user.
const PAUSE: Duration = Duration::from_millis(20);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long the load waits for a healthy cluster, and how often it asks.
const READY_MAX: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(200);

const USERS: Stream =
    Stream { zone: Zone::Raw, name: "user", regions: 48, callers: 64, period_seconds: 50.0 };
const ACCOUNTS: Stream = Stream {
    zone: Zone::Transactional,
    name: "account",
    regions: 24,
    callers: 6,
    period_seconds: 80.0,
};

/// Calls the cluster until the future is dropped.
pub(super) async fn run(addresses: &[SocketAddr], credentials: Credentials) -> Result<(), Error> {
    let cluster = Cluster::connect_with(addresses, Options::default(), credentials).await?;
    // Regions that are split before they have all replicas need a snapshot each.
    let is_ready = |it: Summary| it.is_healthy && it.stores.len() >= addresses.len();
    let ready = async {
        while !Summary::of(&cluster, RETRY_AFTER, Keys::Hidden).await.is_ok_and(is_ready) {
            sleep(LOOK_EVERY).await;
        }
    };
    time::timeout(READY_MAX, Box::pin(ready)).await;
    join(USERS.run(&cluster), ACCOUNTS.run(&cluster)).await;
    Ok(())
}

/// The calls for one zone.
struct Stream {
    zone: Zone,
    name: &'static str,
    /// The keys are split beforehand: a load this light would split nothing.
    regions: u32,
    callers: usize,
    /// The hot range returns after this time.
    period_seconds: f64,
}

impl Stream {
    async fn run(&self, cluster: &Cluster) {
        let bounds = (1..self.regions).map(|region| self.key(region * KEYS / self.regions));
        if let Err(error) = cluster.split_in(self.zone, &bounds.collect::<Vec<_>>()).await {
            log::warn!("the demo's load has not split its keys: {error}");
        }
        let began = now();
        let caller = async |_| loop {
            if let Err(error) = self.call(cluster, began).await {
                log::warn!("a call of the demo's load has failed: {error}");
                sleep(RETRY_AFTER).await;
            }
            sleep(PAUSE.mul_f64(2.0 * uniform())).await;
        };
        join_all((0..self.callers).map(caller)).await;
    }

    async fn call(&self, cluster: &Cluster, began: Instant) -> Result<(), Error> {
        let choose = || self.key(self.choose(began.elapsed()));
        if self.zone == Zone::Transactional {
            transfer(cluster, &choose(), &choose()).await
        } else if uniform() < PUTS {
            cluster.put(ColumnFamily::Default, &choose(), &VALUE, None).await
        } else {
            cluster.get(ColumnFamily::Default, &choose()).await.map(drop)
        }
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to KEYS")]
    fn choose(&self, elapsed: Duration) -> u32 {
        let swing = f64::midpoint(1.0, (TAU * elapsed.as_secs_f64() / self.period_seconds).sin());
        let bell = (uniform() + uniform() + uniform()) / 3.0;
        let hot = swing * (1.0 - HOT_KEYS) + bell * HOT_KEYS;
        let fraction = if uniform() < HOT_CALLS { hot } else { uniform() };
        (fraction * f64::from(KEYS)) as u32
    }

    fn key(&self, number: u32) -> Vec<u8> {
        format!("{}/{number:05}", self.name).into_bytes()
    }
}

async fn transfer(cluster: &Cluster, from: &[u8], to: &[u8]) -> Result<(), Error> {
    let work = async |transaction: &Transaction| {
        for (account, change) in [(from, -1), (to, 1)] {
            let value = transaction.get(account).await?.unwrap_or_default();
            let balance: i64 = String::from_utf8_lossy(&value).parse().unwrap_or(0);
            transaction.put(account, balance.saturating_add(change).to_string().as_bytes())?;
        }
        Ok(())
    };
    Box::pin(cluster.transact(TxnOptions::default(), work)).await.map(drop)
}

/// A random number from 0 to 1.
fn uniform() -> f64 {
    f64::from((random_u64() >> 32) as u32) / f64::from(u32::MAX)
}
