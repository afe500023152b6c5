//! The stored formats of a cluster, and the refusal of stores that do not know them.

use crate::support::cluster::{Cluster, Store};
use futures_util::future::join;
use pinion_capnp::admin::{ChangeAccess, Info};
use pinion_capnp::{JoinRequest, KNOWN_FORMATS, LinkHello};
use pinion_capnp_server::link::{Frame, LinkClient};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::sleep;
use pinion_security::Quota;
use pinion_security::table::Change;
use pinion_shard::Shard;
use pinion_shard::records::formats::FormatSet;
use pinion_types::CoreId;
use std::time::Duration;

/// The formats that releases 0.2.0 and 0.5.0 know, and the end of the list of those that they lack.
const TOO_OLD: [(u64, &str); 2] =
    [(0, "limits,large_leases,backup_role)"), (0b11_1111, "(large_leases,backup_role)")];
/// The formats that release 0.6.0 knows.
const OF_LAST_RELEASE: u64 = 0b1111_1111;

/// The bit of the format of limits.
const LIMITS: u64 = 1 << 5;
/// Time for an election, and for the stores to connect to each other.
const SETTLE: Duration = Duration::from_secs(6);

fn with_cluster(stores: usize, test: impl AsyncFnOnce(&Cluster<'_>) + Send) {
    let seed = crate::support::seeds::from_environment("PINION_SIM_FROM").unwrap_or(1);
    run(Config::new(seed), |simulation| {
        let cluster = Cluster::start(simulation, &vec![2; stores]);
        if stores > 1 {
            cluster.wait_for_voters(stores.min(3));
        }
        simulation.block_on(test(&cluster));
    });
}

/// The formats that all cores of a store write.
fn written(store: &Store) -> FormatSet {
    let of = |shard: &Shard| FormatSet::matching(|it| shard.engine().formats().is_allowed(it));
    let sets: Vec<_> = store.shards().iter().map(of).collect();
    assert!(sets.iter().all(|set| *set == sets[0]), "{sets:?}");
    sets[0]
}

/// A call for which the cluster adopts the format of limits.
fn first_quota() -> ChangeAccess {
    ChangeAccess(Change::SetQuota("shop".into(), Quota::new(*b"shop/", 1 << 30)))
}

/// Opens a link in the name of a store that knows these formats. Returns whether the store at `to`
/// has recorded the format of limits, or why it refuses the link.
async fn has_limits(
    cluster: &Cluster<'_>,
    (from, to): (usize, usize),
    known_formats: u64,
) -> Result<bool, String> {
    let info = cluster.client(from).await.ask(&Info).await.unwrap();
    let hello = LinkHello {
        cluster: info.cluster,
        from: info.store,
        from_core: CoreId(0),
        to: Store::id(to),
        addresses: info.addresses.clone(),
        known_formats,
    };
    let link = LinkClient::connect(cluster.stores[to].address(), &hello).await;
    link.map(|link| link.formats() & LIMITS != 0).map_err(|error| error.to_string())
}

#[test]
fn a_store_that_lacks_a_format_cannot_join() {
    with_cluster(1, async |cluster| {
        let client = cluster.client(0).await;
        let request = JoinRequest::new(7, vec!["10.9.9.9:1".to_owned()]);
        for (known, lacking) in TOO_OLD {
            let old = JoinRequest { known_formats: known, ..request.clone() };
            let said = client.ask(&old).await.unwrap_err().to_string();
            assert!(said.contains("the new store is too old") && said.contains(lacking), "{said}");
        }
        client.ask(&JoinRequest { known_formats: OF_LAST_RELEASE, ..request }).await.unwrap();
    });
}

#[test]
fn a_store_that_lacks_a_format_gets_no_link() {
    with_cluster(3, async |cluster| {
        let info = cluster.client(1).await.ask(&Info).await.unwrap();
        let open = async |known_formats| {
            let hello = LinkHello {
                cluster: info.cluster,
                from: info.store,
                from_core: CoreId(0),
                to: Store::id(0),
                addresses: info.addresses.clone(),
                known_formats,
            };
            LinkClient::connect(cluster.stores[0].address(), &hello).await
        };
        for (known, lacking) in TOO_OLD {
            let said = open(known).await.err().unwrap().to_string();
            assert!(said.contains("store 2 is too old") && said.contains(lacking), "{said}");
        }
        open(OF_LAST_RELEASE).await.unwrap().ask(&Frame::default()).await.unwrap();
    });
}

#[test]
fn each_store_keeps_the_formats_alone_and_on_other_cores() {
    with_cluster(4, async |cluster| {
        sleep(Duration::from_secs(1)).await;
        assert!(cluster.stores.iter().all(|store| written(store) == FormatSet::ALL));
        (0..4).for_each(|index| cluster.cut_power(index));
        for (index, cores) in [1, 3, 1, 2].into_iter().enumerate() {
            cluster.restart(index, cores).await;
            assert_eq!(written(&cluster.stores[index]), FormatSet::ALL);
            cluster.cut_power(index);
        }
    });
}

#[test]
fn an_old_store_that_joins_during_an_adoption_is_refused_and_does_not_prevent_it() {
    for delay_us in [0, 25, 50, 100, 200, 400, 800, 1600, 20_000] {
        with_cluster(1, async |cluster| {
            let client = cluster.client(0).await;
            let request = JoinRequest::new(7, vec!["10.9.9.9:1".to_owned()]);
            let old = JoinRequest { known_formats: KNOWN_FORMATS & !LIMITS, ..request };
            let quota = first_quota();
            let joining = async {
                sleep(Duration::from_micros(delay_us)).await;
                client.ask(&old).await
            };
            let (adopted, joined) = Box::pin(join(client.ask(&quota), joining)).await;
            adopted.unwrap();
            let said = joined.unwrap_err().to_string();
            assert!(said.contains("too old") && said.contains("(limits)"), "{delay_us} us: {said}");
        });
    }
}

#[test]
fn a_store_that_has_joined_and_has_never_answered_prevents_an_adoption() {
    with_cluster(1, async |cluster| {
        let client = cluster.client(0).await;
        client.ask(&JoinRequest::new(7, vec!["10.9.9.9:1".to_owned()])).await.unwrap();
        let said = client.ask(&first_quota()).await.unwrap_err().to_string();
        assert!(said.contains("all stores must know") && said.contains("store 2"), "{said}");
    });
}

#[test]
fn a_store_that_misses_an_adoption_records_the_format_later_and_gets_no_link_if_downgraded() {
    with_cluster(3, async |cluster| {
        sleep(SETTLE).await;
        assert_eq!(has_limits(cluster, (1, 2), KNOWN_FORMATS).await, Ok(false));
        cluster.cut_power(2);
        sleep(SETTLE).await;
        let client = cluster.client(0).await.with_timeout(SETTLE);
        client.ask(&first_quota()).await.unwrap();

        cluster.restart(2, 2).await;
        sleep(SETTLE).await;
        assert_eq!(has_limits(cluster, (1, 2), KNOWN_FORMATS).await, Ok(true));
        let said = has_limits(cluster, (2, 0), KNOWN_FORMATS & !LIMITS).await.unwrap_err();
        assert!(said.contains("store 3 is too old") && said.contains("(limits)"), "{said}");
    });
}
