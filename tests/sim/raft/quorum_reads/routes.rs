//! The ways to read a key from one store.

use crate::support::cluster::Store;
use crate::support::scenario::FAMILY;
use bytes::Bytes;
use pinion_capnp::client::Client;
use pinion_capnp::raw::{OperationBatch, Progress, RegionOperations};
use pinion_capnp::txn::{GetKeys, GetTimestamps, Header, InRegion, KeysAt};
use pinion_capnp::{
    Context, Operation, OperationKind, OperationResult, RawCall, RawReply, RawRequest, ReadFrom,
    Scan,
};
use pinion_shard::testing;
use pinion_txn::Key;
use pinion_types::Timestamp;
use pinion_types::key::Zone;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadRoute {
    Get,
    SharedGet,
    Scan,
    Replica,
    BoundedAge,
    TxnNewest,
    TxnGet,
    TxnSharedGet,
    TxnReplica,
}

impl ReadRoute {
    pub(super) const ALL: [Self; 9] = [
        Self::Get,
        Self::SharedGet,
        Self::Scan,
        Self::Replica,
        Self::BoundedAge,
        Self::TxnNewest,
        Self::TxnGet,
        Self::TxnSharedGet,
        Self::TxnReplica,
    ];

    pub(super) fn zone(self) -> Zone {
        if self == Self::TxnNewest || self.needs_timestamp() {
            Zone::Transactional
        } else {
            Zone::Raw
        }
    }

    pub(super) fn needs_timestamp(self) -> bool {
        matches!(self, Self::TxnGet | Self::TxnSharedGet | Self::TxnReplica)
    }

    pub(super) fn read_from(self) -> ReadFrom {
        match self {
            Self::Replica | Self::TxnReplica => ReadFrom::Replica,
            Self::BoundedAge => ReadFrom::Stale(Duration::from_millis(500)),
            _ => ReadFrom::Leader,
        }
    }
}

/// A connection to one store.
pub(super) struct Reader<'a> {
    store: &'a Store,
    pub(super) connection: Client,
}

impl<'a> Reader<'a> {
    pub(super) async fn connect(store: &'a Store) -> Self {
        let connection = Client::connect(store.address()).await.unwrap();
        Self { store, connection: connection.with_timeout(Duration::from_secs(10)) }
    }

    pub(super) async fn timestamp(&self) -> Option<Timestamp> {
        Some(self.connection.ask_txn(&GetTimestamps { count: 1 }).await.ok()?.first)
    }

    /// The value of a key, which is empty if the key is absent. `None` if the store gives none.
    pub(super) async fn read(&self, route: ReadRoute, key: &[u8], at: Timestamp) -> Option<Bytes> {
        let stored = match route.zone() {
            Zone::Raw => Zone::Raw.stored(key),
            _ => Key::new(key).stored().to_vec(),
        };
        let mut peers = self.store.shards().into_iter().flat_map(|shard| testing::peers(&shard));
        let testing::PeerState { region, is_leader, .. } =
            peers.find(|it| !it.is_uninitialized && it.region.contains(&stored))?;
        let (epoch, read_from) = (Some(region.epoch), route.read_from());
        let context = Context { region: region.id, epoch, read_from, ..Context::default() };
        match route {
            // A connection whose gets are often skipped stops sharing them.
            ReadRoute::SharedGet if !is_leader => None,
            ReadRoute::SharedGet => self.read_shared(context, key).await,
            _ if route.zone() == Zone::Raw => self.read_raw(route, context, key).await,
            _ => self.read_version(route, context, Key::new(key), at).await,
        }
    }

    async fn read_shared(&self, context: Context, key: &[u8]) -> Option<Bytes> {
        let mut gets = RegionOperations::default();
        gets.push(context, Operation { family: FAMILY, key, kind: OperationKind::Get });
        let call = OperationBatch::batch(gets, Duration::from_millis(10));
        let answer = self.connection.each(&call).await.ok()?;
        match (answer.progress[0], answer.results.at(0)) {
            (Progress::Finished, OperationResult::Value(value)) => Some(value.to_vec().into()),
            (Progress::Finished, OperationResult::NotFound) => Some(Bytes::new()),
            _ => None,
        }
    }

    async fn read_raw(&self, route: ReadRoute, context: Context, key: &[u8]) -> Option<Bytes> {
        let call = match route {
            ReadRoute::Scan => {
                let (start, end) = (key.to_vec(), [key, &[0]].concat());
                RawCall::Scan(Scan { family: FAMILY, start, end, limit: 1, ..Scan::default() })
            }
            _ => RawCall::Get { family: FAMILY, key: key.to_vec() },
        };
        let request = RawRequest { context: Some(Box::new(context)), ..RawRequest::new(call) };
        let value = match self.connection.call(&request).await.ok()? {
            RawReply::Value(value) => value,
            RawReply::Page(page) => page.pairs.iter().next().map(|pair| pair.1.to_vec().into()),
            other => panic!("{other:?}"),
        };
        Some(value.unwrap_or_default())
    }

    async fn read_version(
        &self,
        route: ReadRoute,
        context: Context,
        key: Key,
        at: Timestamp,
    ) -> Option<Bytes> {
        let header =
            Header { context: Some(Box::new(context)), issued_ts: at, ..Header::default() };
        let found = if route == ReadRoute::TxnSharedGet {
            let call = InRegion { header, command: KeysAt(vec![(key, at)]) };
            self.connection.ask_txn(&call).await.ok()?.ok()?.remove(0)?
        } else {
            let command =
                GetKeys { keys: vec![key], read_ts: route.needs_timestamp().then_some(at) };
            self.connection.ask_txn(&InRegion { header, command }).await.ok()?.ok()?.remove(0)
        };
        Some(found.value.unwrap_or_default())
    }
}
