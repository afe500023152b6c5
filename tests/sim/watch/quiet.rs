//! A reader skips the entries after the last one that has concerned its range. These tests write
//! while it does not wait.

use super::{FAMILY, events_of, regions_in, value_of, watch_now};
use crate::support::client::with_client_of;
use crate::support::cluster::Store;
use crate::support::store::limits;
use pinion_client::{BALANCE_OFF_FOR, ChangeSetting, EventKind, WatchRange, Zone};
use pinion_runtime::sleep;
use pinion_shard::testing::{entries_read_by_watches, ranges_kept_for_watches};
use std::time::Duration;

#[test]
fn a_change_between_two_calls_is_not_skipped() {
    with_client_of(limits(), async |_, client| {
        let mut watcher = watch_now(client, WatchRange::raw_key(b"k")).await;
        let mut expect = async |kind: Option<EventKind>| {
            client.put(FAMILY, b"other", b"", None).await.unwrap();
            let events = match kind {
                Some(_) => events_of(&mut watcher, 1).await,
                None => watcher.poll(Duration::MAX).await.unwrap().events,
            };
            let kinds: Vec<_> = events.into_iter().map(|event| event.kind).collect();
            assert_eq!(kinds, kind.as_slice());
        };
        expect(None).await;
        client.put(FAMILY, b"k", b"1", None).await.unwrap();
        expect(Some(EventKind::Put("1".into()))).await;
        client.compare_and_swap(FAMILY, b"k", Some(b"1"), b"2", None).await.unwrap();
        expect(Some(EventKind::Put("2".into()))).await;
        for start in [b"a", b"k"] {
            client.delete_range(FAMILY, start, b"l").await.unwrap();
            expect(Some(EventKind::DeleteRange(b"k\0".into()))).await;
        }
        expect(None).await;
    });
}

/// The former leader still tracks the range, and applies several entries in one step.
#[test]
fn a_leader_that_returns_skips_no_change_from_its_time_as_a_follower() {
    with_client_of(limits(), async |_, client| {
        let off = ChangeSetting { name: BALANCE_OFF_FOR.into(), value: Some(3600) };
        client.settings(off).await.unwrap();
        let region = regions_in(client, Zone::Raw).await[0].region.id;
        let mut watcher = watch_now(client, WatchRange::raw_key(b"k")).await;
        for round in 0..6_u8 {
            client.put(FAMILY, b"k", &[round, 0], None).await.unwrap();
            assert_eq!(value_of(&events_of(&mut watcher, 1).await[0]), Some(&[round, 0][..]));
            client.put(FAMILY, b"k", &[round, 1], None).await.unwrap();
            client.put(FAMILY, b"other", b"", None).await.unwrap();
            client.transfer_leader(region, Store::id((round % 2).into())).await.unwrap();
            assert_eq!(value_of(&events_of(&mut watcher, 1).await[0]), Some(&[round, 1][..]));
        }
    });
}

#[test]
fn a_store_forgets_the_range_of_a_reader_that_stays_away() {
    with_client_of(limits(), async |cluster, client| {
        let kept = || {
            let shards = cluster.stores.iter().flat_map(Store::shards);
            shards.map(|shard| ranges_kept_for_watches(&shard)).sum::<usize>()
        };
        let mut watcher = watch_now(client, WatchRange::raw_key(b"k")).await;
        assert!(kept() > 0);
        sleep(Duration::from_secs(15)).await;
        assert_eq!(kept(), 0);
        client.put(FAMILY, b"k", b"1", None).await.unwrap();
        assert_eq!(events_of(&mut watcher, 1).await[0].key, b"k");
    });
}

#[test]
fn the_ranges_of_readers_that_have_gone_make_room_for_a_new_one() {
    let mut limits = limits();
    limits.admission.bytes_max = 1 << 20;
    with_client_of(limits, async |cluster, client| {
        let shards = || cluster.stores.iter().flat_map(Store::shards);
        for number in 0..600_u16 {
            watch_now(client, WatchRange::raw_key(&number.to_be_bytes())).await;
        }
        assert!(shards().map(|shard| ranges_kept_for_watches(&shard)).sum::<usize>() < 600);
        let mut watcher = watch_now(client, WatchRange::raw_key(b"a longer key")).await;
        client.put(FAMILY, b"other", b"", None).await.unwrap();
        assert_eq!(watcher.poll(Duration::from_millis(1)).await.unwrap().events, []);
        assert!(shards().all(|shard| entries_read_by_watches(&shard) == 0));
    });
}
