//! Administrative calls as methods of a connection. [`Client::ask`] sends any call.

use super::{
    Announce, ChangePeers, FindRegion, Info, JoinRequest, Joined, RegionInfo, RegionPage, Regions,
    Split, Statistics, StoreInfo, Stores, TransferLeader,
};
use crate::{Client, ClientError};
use pinion_types::{PeerChange, RegionId, StoreId, StoreRecord};

impl Client {
    /// Lists at most `limit` of the store's regions, from the stored key `start` on.
    pub async fn regions(&self, start: &[u8], limit: u32) -> Result<RegionPage, ClientError> {
        self.ask(&Regions { start: start.to_vec(), limit }).await
    }

    /// Finds the region that contains a stored key.
    pub async fn region(&self, stored_key: &[u8]) -> Result<RegionInfo, ClientError> {
        self.ask(&FindRegion { stored_key: stored_key.to_vec() }).await
    }

    /// Splits regions at these raw keys.
    pub async fn split(&self, keys: &[Vec<u8>]) -> Result<Vec<RegionInfo>, ClientError> {
        self.ask(&Split::raw(keys.to_vec())).await
    }

    /// Asks the store for its identity and addresses.
    pub async fn info(&self) -> Result<StoreInfo, ClientError> {
        self.ask(&Info).await
    }

    /// Asks the store for its statistics, as text.
    pub async fn statistics(&self) -> Result<String, ClientError> {
        self.ask(&Statistics).await
    }

    /// Lists the stores of the cluster.
    pub async fn stores(&self) -> Result<Vec<StoreRecord>, ClientError> {
        self.ask(&Stores).await
    }

    /// Adds a store to the cluster.
    pub async fn join(&self, request: &JoinRequest) -> Result<Joined, ClientError> {
        self.ask(request).await
    }

    /// Tells the cluster a store's new addresses.
    pub async fn announce(&self, store: StoreId, addresses: &[String]) -> Result<(), ClientError> {
        self.ask(&Announce { store, addresses: addresses.to_vec(), leaves: false }).await
    }

    /// Changes the members of a region that the store leads.
    pub async fn change_peers(
        &self,
        region: RegionId,
        changes: &[PeerChange],
    ) -> Result<RegionInfo, ClientError> {
        self.ask(&ChangePeers { region, changes: changes.to_vec() }).await
    }

    /// Hands the leadership of a region to its peer on another store.
    pub async fn transfer_leader(&self, region: RegionId, to: StoreId) -> Result<(), ClientError> {
        self.ask(&TransferLeader { region, to }).await
    }
}
