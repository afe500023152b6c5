//! An administrator who merges regions, splits them again, and moves replicas between cores, while
//! a campaign's callers and faults go on. Their light load counts as heavy, so that the stores
//! split and move regions too.

use super::nemesis::CORES_MAX;
use pinion_client::{ChangeSetting, Cluster, Error, MergeRegions, MoveToCore, Options, Zone};
use pinion_runtime::sleep;
use pinion_shard::{Shard, testing};
use pinion_types::{CoreId, memcomparable};
use pinion_workload::Random;
use std::net::SocketAddr;
use std::time::Duration;

const RESTS_MAX_US: u64 = 800_000;
/// What a key counts for in the load of a core at most. With more, few callers make a core busy.
const WORK_COST_MAX_MS: u64 = 120;
const CALL_MAX: Duration = Duration::from_secs(1);

pub(crate) type Counter = fn(&Shard) -> u64;

/// What a campaign must have met, and how often a core has done it.
pub(crate) const RESHAPINGS: [(&str, Counter); 4] = [
    ("regions split by load", testing::regions_split_by_load),
    ("merges", |shard| testing::merges(shard)[0]),
    ("merges rolled back", |shard| testing::merges(shard)[1]),
    ("leaders moved between cores", testing::leaders_moved),
];

/// Changes the regions of a zone until `ends`. `border` gives keys to split at.
pub(crate) async fn reshape(
    stores: Vec<SocketAddr>,
    zone: Zone,
    mut random: Random,
    border: impl Fn(&mut Random) -> Vec<u8>,
    ends: impl Fn() -> bool,
) {
    pinion_runtime::sim::set_work_cost(Duration::from_millis(random.below(WORK_COST_MAX_MS)));
    let options = Options { call_timeout: CALL_MAX, admin_timeout: CALL_MAX, ..Options::default() };
    let Ok(client) = Cluster::connect(&stores, options).await else { return };
    drop(client.settings(ChangeSetting { name: "merge_after".into(), value: Some(1) }).await);
    while !ends() {
        // Any of it may be refused.
        drop(once(&client, zone, border(&mut random), &mut random).await);
        sleep(Duration::from_micros(random.below(RESTS_MAX_US))).await;
    }
}

async fn once(
    client: &Cluster,
    zone: Zone,
    key: Vec<u8>,
    random: &mut Random,
) -> Result<(), Error> {
    let mut regions = client.regions().await?;
    regions.retain(|info| info.region.start.first() == Some(&zone.prefix()));
    if regions.len() < 3 && (regions.len() < 2 || random.below(2) == 0) {
        return client.split_in(zone, &[key]).await.map(drop);
    }
    let index = random.index(regions.len() - 1);
    let moved = &regions[index + random.index(2)];
    let any = moved.region.peers[random.index(moved.region.peers.len())];
    let store = moved.leader.filter(|_| random.below(2) == 0).unwrap_or(any).store;
    let core = CoreId(u16::try_from(random.below(CORES_MAX)).unwrap());
    let (delay, again) = (Duration::from_micros(random.below(30_000)), random.below(2) == 0);
    // A move of one of the two regions, or a transfer, meets the merge at any of its steps.
    let transfers = random.below(4) == 0;
    let disturb = async {
        sleep(delay).await;
        let region = moved.region.id;
        match transfers {
            true => drop(client.transfer_leader(region, any.store).await),
            false => {
                let call = MoveToCore { region, core, dry_run: false };
                drop(client.move_to_core(store, call).await);
            }
        }
    };
    let right = &regions[index + 1].region;
    let merge = MergeRegions { regions: [regions[index].region.id, right.id], dry_run: false };
    futures_util::join!(client.merge(merge), disturb).0?;
    if again {
        // A replica that lags must not take the new border for the old one.
        let key = zone.caller_key(&right.start).unwrap();
        let key =
            if zone == Zone::Raw { key.to_vec() } else { memcomparable::decode(key).unwrap() };
        client.split_in(zone, &[key]).await?;
    }
    Ok(())
}
