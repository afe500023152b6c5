//! Stores on plain hosts, for tests that start and stop each of them by themselves.

use super::store::{Incarnation, PORT, join};
use pinion_client::{Cluster, Options, RegionInfo};
use pinion_runtime::sim::{Host, Simulation};
use pinion_runtime::sleep;
use pinion_types::{PeerRole, RegionId};
use std::time::Duration;

pub(crate) const STORES: usize = 3;
/// The region of raw keys that a cluster begins with.
pub(crate) const RAW_REGION: RegionId = RegionId(3);

pub(crate) async fn connect(host: &Host) -> Cluster {
    Cluster::connect(&[host.address(PORT)], Options::default()).await.unwrap()
}

pub(crate) fn has_three_voters(info: &RegionInfo) -> bool {
    let voters = info.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
    voters.count() == 3 && info.region.peers.len() == 3
}

pub(crate) async fn wait_for(cluster: &Cluster, holds: impl Fn(&[RegionInfo]) -> bool) {
    for _ in 0..300 {
        if cluster.regions().await.is_ok_and(|regions| holds(&regions)) {
            return;
        }
        sleep(Duration::from_millis(100)).await;
    }
    panic!("it does not come to that: {:?}", cluster.regions().await);
}

/// Three stores, each with a voter of every region.
pub(crate) fn start(simulation: &Simulation) -> (Vec<Host>, Vec<Incarnation>) {
    let mut hosts: Vec<Host> = Vec::new();
    let mut incarnations = Vec::new();
    for number in 1..=STORES {
        let host = simulation.add_host(&format!("store-{number}"));
        let join = hosts.first().map_or_default(|first| join(first, &host, 1));
        let incarnation = Incarnation::begin_as(&host, 1, &join);
        assert!(incarnation.wait(simulation, &host), "nothing cuts the power");
        hosts.push(host);
        incarnations.push(incarnation);
    }
    (hosts, incarnations)
}
