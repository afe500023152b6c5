//! Waits until a new cluster has replicated its regions. Before that, a benchmark of three stores
//! would measure one.

use super::error::Error;
use pinion_client::{Client, Options, RegionInfo};
use pinion_types::PeerRole;
use pinion_types::region::voters_wanted;
use std::net::SocketAddr;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Connects to the stores, and returns once every region has a leader and all its voters.
pub(super) fn connect(
    stores: &[SocketAddr],
    replicas: usize,
    timeout: Duration,
) -> Result<Client, Error> {
    let client = Client::connect_blocking(stores, Options::default())?;
    let is_ready = |info: &RegionInfo| {
        let voters = info.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        info.is_leader && voters.count() >= voters_wanted(replicas, stores.len())
    };
    let begun = pinion_runtime::now();
    loop {
        let regions = client.blocking().regions();
        if regions.as_ref().is_ok_and(|all| !all.is_empty() && all.iter().all(is_ready)) {
            return Ok(client);
        }
        if begun.elapsed() > timeout {
            return Err(regions.err().map_or(Error::NotReady(timeout), Error::Client));
        }
        std::thread::park_timeout(LOOK_EVERY);
    }
}
