//! The names that a Rust program of `4adc09a` uses and one of `dee9144e` does not.

use super::uses::{resolves, returns, some};
use crate::process::{Server, scratch};
use pinion_capnp::admin::{JoinRequest, Joined, PeerChange, RegionInfo, StoreRecord};
use pinion_capnp::{Client, ClientError};
use pinion_client::{ColumnFamily, RegionId, Results, StoreId, WireError};

const _: fn(pinion_capnp::error::WireError) -> pinion_capnp::WireError = |error| error;
const _: fn(pinion_capnp::frame::FrameError) -> ClientError = ClientError::from;

functions! { returns, Results {
    reserve(&mut Results, usize) -> ();
}}

functions! { resolves, Client {
    join(&Client, &JoinRequest) -> Result<Joined, ClientError>;
    change_peers(&Client, RegionId, &[PeerChange]) -> Result<RegionInfo, ClientError>;
    transfer_leader(&Client, RegionId, StoreId) -> Result<(), ClientError>;
}}

#[test]
fn the_program_runs() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let address = server.address.parse().unwrap();
    let program = async move {
        let client = Client::connect(address).await?;
        let refused = client.get(ColumnFamily::Default, b"").await;
        assert!(matches!(refused, Err(ClientError::Refused(WireError::InvalidArgument(_)))));
        let info = client.info().await?;
        client.announce(info.store, &info.addresses).await?;
        let stores: Vec<StoreRecord> = client.stores().await?;
        assert_eq!(stores[0].addresses, info.addresses);
        assert!(!client.statistics().await?.is_empty());
        let first = client.regions(b"", 1).await?.regions.remove(0).region;
        assert_eq!(client.region(&first.start).await?.region.id, first.id);
        let parts = client.split(&[b"m".to_vec()]).await?;
        assert!(parts.iter().any(|part| part.region.start.ends_with(b"m")));
        Ok::<_, ClientError>(())
    };
    pinion_runtime::machine::block_on(program).unwrap().unwrap();
}
