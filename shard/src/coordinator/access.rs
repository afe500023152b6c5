//! Users, roles and tokens: their record in the system region, and each store's copy.
//!
//! A store with certificates asks the region's leader once a second whether its copy is up to date.
//! After a change the leader also tells all stores to ask at once.

use crate::cluster::system_region::{ClusterCall, RETRY_AFTER, TRIES_MAX};
use crate::coordinator::oracle::damaged;
use crate::core::mailbox::NoAnswer;
use crate::core::{Shard, health};
use crate::records::metadata;
use crate::replica::Peer;
use bytes::Bytes;
use futures_util::future::{join, join_all};
use pinion_capnp::link::{AccessReply, AccessRequest, Features};
use pinion_capnp::system_records::{decode_table, encode_table};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, pause, wall_clock};
use pinion_security::table::Change;
use pinion_security::{Gate, Mode, ShutOut, Table};
use pinion_types::{CoreId, Refusal};
use std::rc::Rc;
use std::time::Duration;

/// How often a store asks, and how long an answer may take.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// How long a change waits for the stores. Its client asks elsewhere after a second.
const TELL_MAX: Duration = Duration::from_millis(700);

/// The record, on the core that leads the system region.
pub(crate) struct AccessRecord<'a> {
    pub(crate) shard: &'a Shard,
    pub(crate) system: &'a Rc<Peer>,
}

impl AccessRecord<'_> {
    /// Answers a store.
    pub(crate) async fn answer(&self, request: AccessRequest) -> Result<AccessReply, Refusal> {
        match request {
            AccessRequest::Read(version) => Ok(match self.read().await?.1 {
                table if table.version == version => AccessReply::Unchanged,
                table => AccessReply::Table(Box::new(table)),
            }),
            AccessRequest::Spend(token, key) => {
                let entries = self.shard.entries(self.system).await?;
                let last = self.shard.used_ids(&entries).max().unwrap_or_default();
                let spend = |table: &mut Table| table.spend((token, key), last, wall_clock());
                self.update(spend).await.map(AccessReply::Spent)
            }
            _ => Err(Refusal::invalid("the leader of the system region does not do this")),
        }
    }

    /// Makes an administrator's change, and returns the table after it.
    pub(crate) async fn change(&self, change: &Change) -> Result<Table, Refusal> {
        let apply = |table: &mut Table| {
            *table = table.changed(change, wall_clock())?;
            Ok(table.clone())
        };
        let table = self.update(apply).await?;
        if *change != Change::None {
            let links = self.shard.0.transport.stores().others().into_iter();
            let links = links.filter_map(|store| self.shard.0.transport.link(store));
            let others = links.map(async |link| link.ask(&AccessRequest::Refresh).await);
            // A store that is not reached now asks by itself, or stops serving users.
            timeout(TELL_MAX, join(refresh(self.shard), join_all(others))).await;
        }
        Ok(table.without_hashes())
    }

    async fn read(&self) -> Result<(Option<Bytes>, Table), Refusal> {
        let there = self.shard.read_metadata(self.system, &metadata::access_key()).await?;
        let table = decode_table(there.as_deref()).map_err(|error| damaged(&error))?;
        Ok((there, table))
    }

    /// Fails if a store of an earlier release could lead the system region. It would not tell the
    /// others who the users are.
    async fn check_all_know_it(&self) -> Result<(), Refusal> {
        if self.shard.0.security.credentials().mode() == Mode::Tls {
            return Ok(());
        }
        self.shard.0.transport.require_feature(Features::USERS).await.map_err(|store| {
            let store = health::with_version(self.shard, store);
            Refusal::invalid(format!(
                "{store} is of a release without users, or does not answer: upgrade or start it \
                 first"
            ))
        })
    }

    async fn update<T>(
        &self,
        change: impl Fn(&mut Table) -> Result<T, pinion_security::Error>,
    ) -> Result<T, Refusal> {
        for _ in 0..TRIES_MAX {
            let (there, mut table) = self.read().await?;
            let version = table.version;
            let result = change(&mut table).map_err(|error| Refusal::invalid(error.to_string()))?;
            if table.version == version {
                return Ok(result);
            }
            if there.is_none() {
                self.check_all_know_it().await?;
            }
            let new = encode_table(&table, there.as_deref()).map_err(|error| damaged(&error))?;
            if self.shard.swap(self.system, metadata::access_key(), there, new).await? {
                return Ok(result);
            }
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }
}

/// Keeps the store's gate up to date. It runs on core 0.
pub(crate) async fn keep_gate_current(shard: Shard, gate: Gate) {
    loop {
        let records = shard.0.transport.stores().records().into_iter();
        gate.shut_out(&ShutOut::of_stores(records.filter(|it| it.is_removed).map(|it| it.id)));
        let has_asked = gate.credentials().mode() == Mode::Plain || ask(&shard).await.is_ok();
        pause(if has_asked { ASK_EVERY } else { RETRY_AFTER }).await;
    }
}

/// Brings the store's copy up to date, from any core.
pub(crate) async fn refresh(shard: &Shard) -> Result<(), Refusal> {
    let asked = shard.call(CoreId(0), async |shard: Shard| ask(&shard).await);
    asked.await.map_err(NoAnswer::for_read)?
}

async fn ask(shard: &Shard) -> Result<(), Refusal> {
    let Some(gate) = shard.0.security.gate.as_ref() else { return Ok(()) };
    let _turn = shard.0.security.asking.lock().await;
    let (asked, call) = (now(), ClusterCall::Access(AccessRequest::Read(gate.table().version)));
    let answer = timeout(ASK_EVERY, shard.ask_system_region(call)).await;
    match answer.ok_or(Refusal::TimedOut)??.access()? {
        AccessReply::Table(table) => gate.confirm(Some(*table), asked),
        _ => gate.confirm(None, asked),
    }
    Ok(())
}
