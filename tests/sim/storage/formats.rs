//! When a cluster adopts a stored format, and what becomes of stores that do not know it.

use crate::support::cluster::{Cluster, Store};
use crate::support::store::FORMATS;
use pinion_capnp::admin::{Admin, ChangeAccess};
use pinion_capnp::generated::admin_capnp::join_request;
use pinion_capnp::interface::{Call, DecodeError, Method};
use pinion_capnp::{JoinRequest, Joined, RequestLimits};
use pinion_client::{ColumnFamily, Options};
use pinion_engine::formats::Format;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::sleep;
use pinion_security::Quota;
use pinion_security::table::Change;
use pinion_shard::options::FormatChoice;
use pinion_shard::records::formats::FormatSet;
use pinion_shard::{Shard, testing};
use std::collections::BTreeSet;
use std::time::Duration;

const OLD: Option<FormatChoice> = None;
const USUAL: Option<FormatChoice> = Some(FormatChoice::USUAL);
const OFF: Option<FormatChoice> =
    Some(FormatChoice { accepted: FormatSet::NONE, prefers_zstd: false });
/// Time for an election and a repeated request.
const SETTLE: Duration = Duration::from_secs(6);

/// The request of an earlier release, with the formats that it knows. Release 0.2.0 names none.
struct OldJoin(JoinRequest, u64);

impl Call for OldJoin {
    type Params = join_request::Owned;
    type Answer = Joined;

    fn write(&self, mut params: join_request::Builder<'_>) {
        self.0.write(params.reborrow());
        params.set_known_formats(self.1);
    }

    fn read(params: join_request::Reader<'_>, limits: &RequestLimits) -> Result<Self, DecodeError> {
        JoinRequest::read(params, limits).map(|request| Self(request, 0))
    }
}

impl Method<Admin> for OldJoin {
    const NUMBER: u16 = <JoinRequest as Method<Admin>>::NUMBER;
}

fn old_join() -> OldJoin {
    OldJoin(JoinRequest { token: 7, addresses: vec!["10.9.9.9:1".to_owned()] }, 0)
}

fn with_cluster(
    stores: usize,
    formats: Option<FormatChoice>,
    test: impl AsyncFnOnce(&Cluster<'_>) + Send,
) {
    let seed = crate::support::seeds::from_environment("PINION_SIM_FROM").unwrap_or(1);
    run(Config::new(seed), |simulation| {
        FORMATS.set(formats);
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

fn all_written(cluster: &Cluster<'_>) -> Vec<FormatSet> {
    cluster.stores.iter().map(written).collect()
}

/// Lets a writer on core 1 request formats, and waits for the outcome.
async fn request(store: &Store, formats: &[Format]) {
    let shard = store.shards().into_iter().find(|shard| shard.core().0 == 1).unwrap();
    for format in formats {
        shard.engine().formats().request(*format);
    }
    sleep(SETTLE).await;
}

async fn restart(cluster: &Cluster<'_>, places: &[usize], formats: Option<FormatChoice>) {
    FORMATS.set(formats);
    for place in places {
        if cluster.stores[*place].host.is_up() {
            cluster.cut_power(*place);
        }
        cluster.restart(*place, 2).await;
    }
    sleep(SETTLE).await;
}

#[test]
fn a_new_cluster_has_all_formats_at_once_and_refuses_an_old_store() {
    with_cluster(1, USUAL, async |cluster| {
        assert_eq!(all_written(cluster), [FormatSet::ALL]);
        let refusal = cluster.client(0).await.ask(&old_join()).await.unwrap_err().to_string();
        assert!(refusal.contains("earlier release") && refusal.contains("zstd"), "{refusal}");
    });
}

#[test]
fn a_store_of_release_0_3_joins_until_the_first_quota() {
    for has_quota in [false, true] {
        with_cluster(1, USUAL, async |cluster| {
            let connection = cluster.client(0).await;
            if has_quota {
                let change = Change::SetQuota("all".into(), Quota::new([], 1 << 30));
                connection.ask(&ChangeAccess(change)).await.unwrap();
            }
            let joined = connection.ask(&OldJoin(old_join().0, 0b1_1111)).await;
            let refusal = joined.err().map(|error| error.to_string());
            assert_eq!(refusal.map(|it| it.contains("(limits)")), has_quota.then_some(true));
        });
    }
}

#[test]
fn each_store_keeps_the_formats_alone_and_on_other_cores() {
    with_cluster(4, USUAL, async |cluster| {
        sleep(Duration::from_secs(1)).await;
        (0..4).for_each(|place| cluster.cut_power(place));
        for (place, cores) in [1, 3, 1, 2].into_iter().enumerate() {
            cluster.restart(place, cores).await;
            assert_eq!(written(&cluster.stores[place]), FormatSet::ALL);
            cluster.cut_power(place);
        }
    });
}

#[test]
fn an_upgraded_cluster_adopts_what_is_requested_once_all_stores_accept_it() {
    with_cluster(3, OLD, async |cluster| {
        restart(cluster, &[0, 1], USUAL).await;
        request(&cluster.stores[1], &[Format::ValueRecords, Format::Zstd]).await;
        for formats in [OLD, OFF] {
            restart(cluster, &[2], formats).await;
            assert_eq!(all_written(cluster), [FormatSet::NONE; 3]);
        }
        restart(cluster, &[2], USUAL).await;
        let records = FormatSet::from(Format::ValueRecords);
        assert_eq!(all_written(cluster), [records; 3]);

        let zstd = FormatChoice { prefers_zstd: true, ..FormatChoice::USUAL };
        restart(cluster, &[0], Some(zstd)).await;
        request(&cluster.stores[0], &[Format::Zstd]).await;
        restart(cluster, &[2], OFF).await;
        assert_eq!(all_written(cluster), [records | Format::Zstd.into(), records, FormatSet::NONE]);
    });
}

#[test]
fn a_cluster_that_was_founded_with_all_off_still_counts_as_new() {
    with_cluster(3, OFF, async |cluster| {
        request(&cluster.stores[0], &Format::ALL).await;
        restart(cluster, &[0, 1, 2], USUAL).await;
        request(&cluster.stores[2], &[Format::Zstd]).await;
        assert_eq!(all_written(cluster), [Format::Zstd.into(); 3]);
    });
}

#[test]
fn a_store_that_is_downgraded_while_a_format_is_adopted_gets_nothing_until_its_upgrade() {
    with_cluster(3, OLD, async |cluster| {
        restart(cluster, &[0, 1, 2], USUAL).await;
        cluster.cut_power(2);
        request(&cluster.stores[0], &[Format::ValueRecords]).await;
        assert_eq!(written(&cluster.stores[1]), Format::ValueRecords.into());
        restart(cluster, &[2], OLD).await;
        let applied = || -> u64 {
            let peers = cluster.stores[2].shards().into_iter().flat_map(|it| testing::peers(&it));
            peers.map(|peer| peer.applied.0).sum()
        };
        let (before, addresses) = (applied(), [cluster.stores[0].address()]);
        let client = pinion_client::Cluster::connect(&addresses, Options::default()).await.unwrap();
        // These are more entries than the log keeps.
        for key in 0..=u8::MAX {
            client.put(ColumnFamily::Default, &[key], b"", None).await.unwrap();
        }
        sleep(SETTLE).await;
        assert_eq!(applied(), before);
        restart(cluster, &[2], USUAL).await;
        assert_eq!(written(&cluster.stores[2]), Format::ValueRecords.into());
        assert!(applied() > before + u64::from(u8::MAX));
    });
}

#[test]
fn an_old_store_joins_or_a_format_is_adopted_but_never_both() {
    let mut outcomes = BTreeSet::new();
    for delay_us in [0, 25, 50, 100, 200, 400, 800, 1600, 20_000] {
        with_cluster(1, OLD, async |cluster| {
            restart(cluster, &[0], USUAL).await;
            let (client, join) = (cluster.client(0).await, old_join());
            let (joined, ()) = futures_util::join!(client.ask(&join), async {
                sleep(Duration::from_micros(delay_us)).await;
                request(&cluster.stores[0], &[Format::ValueFrames]).await;
            });
            assert_eq!(joined.is_ok(), written(&cluster.stores[0]).is_empty(), "{delay_us} us");
            outcomes.insert(joined.is_ok());
        });
    }
    assert_eq!(outcomes.len(), 2);
}
