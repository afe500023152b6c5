//! Raw watches that are behind when their regions merge.

use super::{FAMILY, events_of, watch_now};
use crate::support::client::with_client_of;
use crate::support::regions::{merge, split};
use crate::support::store::limits;
use pinion_client::{WatchRange, Zone};
use pinion_runtime::sleep;
use std::time::Duration;

#[test]
fn stopped_readers_of_both_sides_get_each_change_once_after_several_merges() {
    with_client_of(limits(), async |_, client| {
        let [first, second] = split(client, Zone::Raw, b"g").await;
        let [_, third] = split(client, Zone::Raw, b"p").await;
        let keys = [b"a", b"h", b"x"];
        let mut watchers = Vec::new();
        for key in keys {
            watchers.push(watch_now(client, WatchRange::raw_key(key)).await);
        }
        let write = async |value: u8| {
            for key in keys {
                client.put(FAMILY, key, &[value], None).await.unwrap();
                client.compare_and_swap(FAMILY, key, None, b"refused", None).await.unwrap();
            }
            // The regions no longer count as watched, and compact their logs after a merge.
            sleep(Duration::from_secs(8)).await;
        };
        write(0).await;
        merge(client, [second, third]).await.unwrap();
        write(1).await;
        merge(client, [first, second]).await.unwrap();
        write(2).await;
        split(client, Zone::Raw, b"p").await;
        write(3).await;
        for watcher in &mut watchers {
            let events = events_of(watcher, 4).await;
            let values: Vec<_> = events.iter().map(|it| super::value_of(it).unwrap()[0]).collect();
            assert_eq!(values, [0, 1, 2, 3]);
        }
    });
}
