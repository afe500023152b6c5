//! Calls about the list of stores: who is in the cluster, and where each one listens.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, list_length, millis32, read_addresses, write_addresses};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use capnp::{any_pointer, struct_list};
use pinion_types::{StoreId, StoreRecord};
use std::time::Duration;

/// Stores in one answer at most: more than any cluster has had.
const STORES_MAX: u32 = 65_536;
/// How long a store waits for a change at most. The caller may be gone.
const WAIT_MAX: Duration = Duration::from_mins(1);

/// Asks for the cluster's stores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stores;

impl Call for Stores {
    type Params = schema::admin::stores_params::Owned;
    type Answer = Vec<StoreRecord>;

    fn write(&self, _: schema::admin::stores_params::Builder<'_>) {}

    fn read(
        _: schema::admin::stores_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

impl Answer for Vec<StoreRecord> {
    type Results = schema::stores_answer::Owned;

    fn write(&self, results: schema::stores_answer::Builder<'_>) {
        write_stores(results.init_stores(list_length(self.len())), self);
    }

    fn write_refusal(refusal: &Refusal, results: schema::stores_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::stores_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        match results.which()? {
            schema::stores_answer::Stores(stores) => Ok(Ok(read_stores(stores?)?)),
            schema::stores_answer::Error(error) => Ok(Err(read_error(error?)?)),
        }
    }
}

/// Waits for a change of the store's own copy of the list (long polling).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AwaitStores {
    /// The version of the last answer on this connection, or 0.
    pub known_version: u64,
    /// How long the store waits for another version.
    pub wait: Duration,
}

/// Whether the parameters of `Admin.stores` are those of an [`AwaitStores`].
pub fn has_wait(params: any_pointer::Reader<'_>) -> bool {
    let params = params.get_as::<schema::admin::stores_params::Reader<'_>>();
    params.is_ok_and(|params| params.get_wait_ms() > 0)
}

impl Call for AwaitStores {
    type Params = schema::admin::stores_params::Owned;
    type Answer = StoresUpdate;

    fn write(&self, mut params: schema::admin::stores_params::Builder<'_>) {
        params.set_known_version(self.known_version);
        params.set_wait_ms(millis32(self.wait).max(1));
    }

    fn read(
        params: schema::admin::stores_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let wait = Duration::from_millis(params.get_wait_ms().into()).min(WAIT_MAX);
        Ok(Self { known_version: params.get_known_version(), wait })
    }
}

/// The answer to an [`AwaitStores`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoresUpdate {
    /// The version of the list.
    pub version: u64,
    /// All stores, or none if the caller knows this version.
    pub stores: Vec<StoreRecord>,
}

impl Answer for StoresUpdate {
    type Results = schema::stores_answer::Owned;

    fn write(&self, mut results: schema::stores_answer::Builder<'_>) {
        results.set_version(self.version);
        Answer::write(&self.stores, results);
    }

    fn write_refusal(refusal: &Refusal, results: schema::stores_answer::Builder<'_>) -> bool {
        Vec::<StoreRecord>::write_refusal(refusal, results)
    }

    fn read(
        results: schema::stores_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let version = results.get_version();
        Ok(Vec::<StoreRecord>::read(results)?.map(|stores| Self { version, stores }))
    }
}

/// Makes the caller a store of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    /// Drawn by the joiner at random and kept before it asks, so that asking again is safe. Never
    /// 0.
    pub token: u64,
    /// Where each core of the joiner listens, in the order of the cores.
    pub addresses: Vec<String>,
    /// The stored formats that the joiner reads.
    pub known_formats: u64,
    /// The id in the joiner's certificate. It is not sent: the serving connection sets it.
    pub certified_id: Option<StoreId>,
}

impl JoinRequest {
    /// The request of a store of this release.
    pub fn new(token: u64, addresses: Vec<String>) -> Self {
        Self { token, addresses, known_formats: crate::KNOWN_FORMATS, certified_id: None }
    }
}

impl Call for JoinRequest {
    type Params = schema::join_request::Owned;
    type Answer = Joined;

    fn write(&self, mut params: schema::join_request::Builder<'_>) {
        params.set_token(self.token);
        params.set_known_formats(self.known_formats);
        let addresses = params.init_addresses(list_length(self.addresses.len()));
        write_addresses(addresses, &self.addresses);
    }

    fn read(
        params: schema::join_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        if params.get_token() == 0 {
            return Err(Refusal::invalid("a join without a token").into());
        }
        let addresses = read_some_addresses(params.get_addresses()?)?;
        let known_formats = params.get_known_formats();
        Ok(Self { token: params.get_token(), addresses, known_formats, certified_id: None })
    }

    fn words(&self) -> usize {
        address_words(&self.addresses)
    }
}

/// The answer to a store that has joined the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Joined {
    /// The cluster's id.
    pub cluster: u64,
    /// The joiner's id, never used before.
    pub store: StoreId,
    /// All stores of the cluster, the joiner among them.
    pub stores: Vec<StoreRecord>,
}

impl Answer for Joined {
    type Results = schema::join_answer::Owned;

    fn write(&self, results: schema::join_answer::Builder<'_>) {
        let mut joined = results.init_joined();
        joined.set_cluster_id(self.cluster);
        joined.set_store_id(self.store.0);
        write_stores(joined.init_stores(list_length(self.stores.len())), &self.stores);
    }

    fn write_refusal(refusal: &Refusal, results: schema::join_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::join_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        match results.which()? {
            schema::join_answer::Joined(joined) => Ok(Ok(Self {
                cluster: joined.get_cluster_id(),
                store: StoreId(joined.get_store_id()),
                stores: read_stores(joined.get_stores()?)?,
            })),
            schema::join_answer::Error(error) => Ok(Err(read_error(error?)?)),
        }
    }
}

/// Says where the cores of a store listen now, or that it leaves the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announce {
    /// The store.
    pub store: StoreId,
    /// Where each of its cores listens, in the order of the cores; none if it leaves.
    pub addresses: Vec<String>,
    /// The store leaves the cluster: its peers move to other stores.
    pub leaves: bool,
}

impl Call for Announce {
    type Params = schema::announce_request::Owned;
    type Answer = ();

    fn write(&self, mut params: schema::announce_request::Builder<'_>) {
        params.set_store_id(self.store.0);
        params.set_leaves(self.leaves);
        let addresses = params.init_addresses(list_length(self.addresses.len()));
        write_addresses(addresses, &self.addresses);
    }

    fn read(
        params: schema::announce_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let leaves = params.get_leaves();
        let addresses = match leaves {
            true => Vec::new(),
            false => read_some_addresses(params.get_addresses()?)?,
        };
        Ok(Self { store: StoreId(params.get_store_id()), addresses, leaves })
    }

    fn words(&self) -> usize {
        address_words(&self.addresses)
    }
}

fn write_stores(
    mut list: struct_list::Builder<'_, schema::store_record::Owned>,
    stores: &[StoreRecord],
) {
    for (index, store) in (0..).zip(stores) {
        let mut record = list.reborrow().get(index);
        record.set_id(store.id.0);
        record.set_version(store.version);
        record.set_removed(store.is_removed);
        write_addresses(
            record.init_addresses(list_length(store.addresses.len())),
            &store.addresses,
        );
    }
}

fn read_stores(
    list: struct_list::Reader<'_, schema::store_record::Owned>,
) -> Result<Vec<StoreRecord>, DecodeError> {
    if list.len() > STORES_MAX {
        return Err(Refusal::invalid(format!("{} stores in one answer", list.len())).into());
    }
    list.iter()
        .map(|record| {
            Ok(StoreRecord {
                id: StoreId(record.get_id()),
                addresses: read_addresses(record.get_addresses()?)?,
                version: record.get_version(),
                is_removed: record.get_removed(),
            })
        })
        .collect()
}

fn read_some_addresses(list: capnp::text_list::Reader<'_>) -> Result<Vec<String>, DecodeError> {
    if list.is_empty() {
        return Err(Refusal::invalid("a store without addresses").into());
    }
    read_addresses(list)
}

fn address_words(addresses: &[String]) -> usize {
    addresses.iter().map(|address| 2 + address.len() / 8).sum()
}
