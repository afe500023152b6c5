//! The calls that must work while a fault lasts. Each goes through each store, as that of a client
//! which knows no regions.

use super::{FailureBed, SECOND, Store};
use crate::support::security::credentials;
use futures_util::future::{join, join_all, try_join_all};
use pinion_capnp::txn::Failure;
use pinion_capnp::txn::server_txn::{Begin, Step};
use pinion_capnp::{Client as Connection, admin};
use pinion_client::{Changes, Cluster as Client, ColumnFamily};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now, random_u64, sleep};
use pinion_security::table::Change as AccessChange;
use pinion_security::{Prefixes, Secret};
use pinion_txn::{Change, Key, Mutation};
use std::time::Duration;

/// Each is in a region of its own, as a raw key and as a transactional one.
pub(super) const KEYS: [&str; 2] = ["a", "m"];
/// How long a caller waits for an answer before it calls again.
const PATIENCE: Duration = Duration::from_secs(4);
const FAMILY: ColumnFamily = ColumnFamily::Default;

type CallResult = Result<(), Box<dyn std::error::Error>>;

/// Repeats a call until it works. The error has its last outcome.
async fn until_done(
    what: String,
    deadline: Instant,
    call: impl AsyncFn() -> CallResult,
) -> Result<(), String> {
    loop {
        let error = match timeout(deadline.since(now()).min(PATIENCE), Box::pin(call())).await {
            Some(Ok(())) => return Ok(()),
            Some(Err(error)) => error.to_string(),
            None => "no answer".to_owned(),
        };
        sleep(SECOND / 10).await;
        if now() >= deadline {
            return Err(format!("{what}: {error}"));
        }
    }
}

/// Writes to every region as a client that routes.
pub(super) async fn write_everywhere(client: &Client, deadline: Instant) -> Result<(), String> {
    let write = async || -> CallResult {
        for key in KEYS {
            client.put(FAMILY, key.as_bytes(), b"value", None).await?;
            client.atomic_write(Changes::default().put(key.as_bytes(), b"value")).await?;
        }
        let role = AccessChange::SetRole(format!("r{}", random_u64()), Prefixes::default());
        Ok(client.change_access(role).await.map(drop)?)
    };
    until_done("a write to each region".to_owned(), deadline, write).await
}

pub(super) struct Calls<'a> {
    pub(super) bed: &'a FailureBed<'a>,
}

impl Calls<'_> {
    /// Makes each call until it has worked.
    pub(super) async fn all(&self, deadline: Instant) -> Result<(), String> {
        let through = async |index: usize| {
            let named = |what: &str| format!("{what} through store {}", Store::id(index));
            futures_util::try_join!(
                until_done(named("raw calls"), deadline, async || self.raw(index).await),
                until_done(named("a commit"), deadline, async || self.commit(index).await),
                until_done(named("a deadlock"), deadline, async || self.deadlock(index).await),
                until_done(named("a new token"), deadline, async || self.log_in(index).await),
            )
        };
        try_join_all((0..self.bed.cluster.stores.len()).map(through)).await?;
        until_done("the scheduler".to_owned(), deadline, async || self.is_heard().await).await
    }

    async fn connect(&self, index: usize) -> Result<Connection, pinion_capnp::ClientError> {
        let address = self.bed.cluster.stores[index].address();
        Connection::connect_with(address, &self.bed.credentials).await
    }

    async fn raw(&self, index: usize) -> CallResult {
        let (connection, value) = (self.connect(index).await?, random_u64().to_le_bytes());
        for key in KEYS.map(|key| format!("{key}{}", random_u64())) {
            connection.put(FAMILY, key.as_bytes(), &value, None).await?;
            assert_eq!(connection.get(FAMILY, key.as_bytes()).await?.unwrap(), value[..]);
        }
        Ok(())
    }

    async fn commit(&self, index: usize) -> CallResult {
        let transaction = self.connect(index).await?.host().await?.begin(Begin::default())?;
        let puts = new_keys().map(|key| Mutation::new(key, Change::Put("value".into())));
        for step in [Step::Get(new_keys().into()), Step::Write(puts.into()), Step::Commit] {
            transaction.call(&step).await??;
        }
        Ok(())
    }

    /// Two transactions, on this store and the next, lock two keys in opposite orders.
    async fn deadlock(&self, index: usize) -> CallResult {
        let (keys, stores) = (new_keys(), self.bed.cluster.stores.len());
        let lock = |side: usize| Step::Lock(vec![keys[side % 2].clone()]);
        let mut transactions = Vec::new();
        for side in 0..2 {
            let host = self.connect((index + side) % stores).await?.host().await?;
            transactions.push(host.begin(Begin::default())?);
            transactions[side].call(&lock(side)).await??;
        }
        let ends =
            join_all((0..2).map(async |side| transactions[side].call(&lock(side + 1)).await));
        match &ends.await[..] {
            [Ok(Ok(_)), Ok(Err(Failure::Deadlock(_)))] => Ok(()),
            other => Err(format!("{other:?}").into()),
        }
    }

    async fn log_in(&self, index: usize) -> CallResult {
        let token = Secret::new(&random_u64().to_string());
        let user = Some("app".into());
        let change = AccessChange::AddToken { hash: token.hash(), user, valid_for: None };
        self.bed.admin.change_access(change).await?;
        if self.bed.is_secure {
            let address = self.bed.cluster.stores[index].address();
            let user =
                Connection::connect_with(address, &credentials(None).with_token(token)).await?;
            user.put(FAMILY, b"a", b"value", None).await?;
        }
        Ok(())
    }

    /// The scheduler hears from every store, and every store knows all stores.
    async fn is_heard(&self) -> CallResult {
        let (state, listed) = join(self.bed.admin.scheduler(), async {
            self.connect(0).await?.ask(&admin::Stores).await
        })
        .await;
        let heard = state?.stores.iter().filter(|store| store.silence < 3 * SECOND).count();
        if heard == listed?.len() { Ok(()) } else { Err(format!("it hears {heard} stores").into()) }
    }
}

/// A key in each region that no other call uses.
fn new_keys() -> [Key; 2] {
    KEYS.map(|key| Key::new(format!("{key}{}", random_u64()).as_bytes()))
}
