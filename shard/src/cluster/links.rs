//! Sending messages to other stores, and keeping their addresses up to date.

use crate::cluster::dial::Dialer;
use crate::cluster::metadata;
use crate::cluster::store_list::ASK_TIMEOUT;
use crate::cluster::system_region::{ClusterAnswer, ClusterCall, ClusterReply};
use crate::core::{Inner, Shard, health};
use crate::error::ShardError;
use crate::records::formats::FormatSet;
use futures_util::FutureExt as _;
use pinion_capnp::link::{
    AdoptFormats, AllocateIds, AskSpans, FirstId, HoldRegion, LinkHello, LinkTimestamps,
    RegionMessage, SpansRecord,
};
use pinion_capnp::system_records::{SystemRecord as _, TimestampBound};
use pinion_capnp::txn::GetTimestamps;
use pinion_capnp::{ClientError, LinkLimits, LinkSender, StoreRecord};
use pinion_runtime::compiled_once;
use pinion_runtime::time::timeout;
use pinion_scheduler::{Directions, StoreReport};
use pinion_types::{PeerId, Refusal, RegionId, StoreId};
use std::rc::{Rc, Weak};
use std::time::Duration;

/// How long a store may take to issue timestamps. Later, another one may lead the system region.
/// A store that is far away has more.
const TIMESTAMPS_MAX: Duration = Duration::from_millis(500);

impl Shard {
    /// Sets the addresses of the store's cores, in their order. Until then nothing is sent to other
    /// stores.
    pub(crate) fn set_addresses(&self, addresses: &[String]) {
        *self.0.links.own.borrow_mut() = addresses.to_vec();
    }

    /// The addresses of the store's cores.
    pub(crate) fn own_addresses(&self) -> Vec<String> {
        self.0.links.own.borrow().clone()
    }

    /// Takes over the addresses of stores, on every core.
    pub(crate) fn learn_stores(&self, records: &[StoreRecord]) {
        if self.learn_stores_here(records) {
            let records = records.to_vec();
            self.tell_others(move |shard| {
                shard.learn_stores_here(&records);
            });
        }
    }

    /// Takes over the addresses that a store itself has sent, on every core.
    pub(crate) fn hear_store(&self, store: StoreId, addresses: &[String]) {
        if store != self.0.store && self.0.links.hear(store, addresses) {
            let addresses = addresses.to_vec();
            self.tell_others(move |shard| {
                shard.0.links.hear(store, &addresses);
            });
        }
    }

    /// Takes over the addresses of stores, on this core only. Returns whether any was new.
    pub(crate) fn learn_stores_here(&self, records: &[StoreRecord]) -> bool {
        let mut news = false;
        if let Some(own) = records.iter().find(|record| record.id == self.0.store) {
            news = self.0.links.own_has_left.replace(own.addresses.is_empty())
                != own.addresses.is_empty();
            if own.is_removed && !self.0.links.own_is_removed.replace(true) {
                self.fail(&self.removed());
                news = true;
            }
        }
        for record in records.iter().filter(|record| record.id != self.0.store) {
            news |= self.0.links.learn(record);
        }
        news
    }

    /// Why this store does not serve after it was removed.
    pub(crate) fn removed(&self) -> ShardError {
        ShardError::Removed { store: self.0.store, cluster: self.cluster() }
    }

    /// Sends a message to the receiver's store. If the store is not known yet, the
    /// message is lost: Raft sends it again with the next heartbeat.
    pub(crate) fn send_message(&self, message: RegionMessage) {
        match self.link(message.to.store) {
            Some(link) => {
                link.make_room_for(self.0.regions.count());
                link.send(message);
            }
            None => log::debug!("store {} is not known yet", message.to.store),
        }
    }

    /// The link to another store, if the store is known.
    pub(crate) fn link(&self, store: StoreId) -> Option<LinkSender> {
        let links = &self.0.links;
        if let Some(link) = links.senders.borrow().get(&store) {
            return Some(link.clone());
        }
        let addresses = self.own_addresses();
        let is_known = links.is_listed(store) && links.introduced.borrow().contains(&store);
        if addresses.is_empty() || !is_known {
            return None;
        }
        let hello = LinkHello {
            cluster: self.cluster(),
            from: self.0.store,
            from_core: self.0.core,
            to: store,
            addresses,
        };
        let weak: Weak<Inner> = Rc::downgrade(&self.0);
        let core = weak.clone();
        let dial = move |hello: LinkHello| {
            let shard = core.upgrade().map(Self).ok_or(Refusal::ShuttingDown);
            async move { Dialer::new(&shard?, store).link(&hello).await }.boxed_local()
        };
        let lost = move |region: RegionId, to: PeerId| {
            if let Some(inner) = weak.upgrade() {
                Self(inner).message_lost(region, to);
            }
        };
        let link = LinkSender::new(hello, || None, LinkLimits::default(), lost);
        let link = link.with_dialer(dial).with_budget(&links.budget);
        let link = if links.lacks_frames.get() { link } else { link.with_frames() };
        links.senders.borrow_mut().insert(store, link.clone());
        Some(link)
    }

    /// Does a cluster call over the link to another store, if links have it.
    #[compiled_once(?Send)]
    pub(crate) async fn ask_by_link(&self, store: StoreId, call: &ClusterCall) -> ClusterAnswer {
        let link = self.link(store).ok_or_else(|| unreachable_store(store))?;
        let reply = match call {
            ClusterCall::AllocateIds(count) => {
                let first = link.ask(&AllocateIds { count: *count }).await;
                first.map(|FirstId(first)| ClusterReply::Ids(first))
            }
            ClusterCall::Timestamps(call) => {
                let way = self.0.metrics.probed.borrow().round_trips.get(&store).copied();
                let patience = TIMESTAMPS_MAX + 2 * way.unwrap_or_default();
                let issued = timeout(patience, link.ask(&LinkTimestamps(*call))).await;
                let late = || Err(ClientError::TimedOut(patience));
                issued.unwrap_or_else(late).map(ClusterReply::Timestamps)
            }
            ClusterCall::ReportClean(report) => {
                link.ask(report).await.map(ClusterReply::SafePoints)
            }
            ClusterCall::SetBarrier(barrier) => {
                link.ask(barrier).await.map(ClusterReply::SafePoints)
            }
            ClusterCall::Heartbeat(report) => {
                let reply = timeout(ASK_TIMEOUT, Box::pin(send_report(&link, report))).await;
                let late = || Err(ClientError::TimedOut(ASK_TIMEOUT));
                reply.unwrap_or_else(late).map(ClusterReply::Heartbeat)
            }
            ClusterCall::HoldRegion(region) => {
                link.ask(&HoldRegion(*region)).await.map(|()| ClusterReply::Held)
            }
            ClusterCall::Spans => match link.ask(&AskSpans).await {
                // An oracle of an earlier version keeps no spans, so all time counts.
                Err(ClientError::Unimplemented(_)) => {
                    let issued = link.ask(&LinkTimestamps(GetTimestamps { count: 1 })).await;
                    issued.map(|issued| {
                        let bound = TimestampBound { bound_ms: issued.first.physical_ms() + 1 };
                        ClusterReply::Spans(SpansRecord(bound.encode_over(None).ok()))
                    })
                }
                record => record.map(ClusterReply::Spans),
            },
            ClusterCall::AdoptFormats(wanted) => {
                let adopted = link.ask(&AdoptFormats(wanted.0)).await;
                adopted.map(|adopted| ClusterReply::Formats(FormatSet(adopted.0)))
            }
            ClusterCall::Access(request) => link.ask(request).await.map(ClusterReply::Access),
            ClusterCall::MarkBorders(marks) => match link.ask(marks).await {
                // A scheduler of an earlier version keeps all borders.
                Err(ClientError::Unimplemented(_)) => match (marks.cause, marks.regions.first()) {
                    (None, Some(region)) => return Err(metadata::begins_there_already(*region)),
                    _ => Ok(ClusterReply::Marked),
                },
                answer => answer.map(|()| ClusterReply::Marked),
            },
            _ => return Err(Refusal::Internal("a call that links do not have".to_owned())),
        };
        reply.map_err(|error| match error {
            ClientError::Unimplemented(_) => {
                let store = health::with_version(self, store);
                Refusal::invalid(format!("{store} does not know this call: upgrade it"))
            }
            error => asked(store, error),
        })
    }
}

/// Sends a store's report, or only its heartbeat to a scheduler of an earlier version.
async fn send_report(link: &LinkSender, report: &StoreReport) -> Result<Directions, ClientError> {
    match link.ask(report).await {
        Err(ClientError::Unimplemented(_)) => link.ask(&report.heartbeat).await.map(Into::into),
        answer => answer,
    }
}

fn unreachable_store(store: StoreId) -> Refusal {
    // It may be in a moment, so the caller tries again.
    Refusal::Internal(format!("store {store} is not known here"))
}

/// Translates another store's error for the caller of this store.
pub(crate) fn asked(store: StoreId, error: ClientError) -> Refusal {
    match error {
        ClientError::Refused(refused) => refused,
        other => Refusal::Internal(format!("store {store}: {other}")),
    }
}
