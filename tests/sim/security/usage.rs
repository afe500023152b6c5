//! Estimates of ranges: through each store, without leaders, and for users.

use super::{FAMILY, SECOND, assert_denied, with_plain, with_secure};
use crate::support::security::{connect, of};
use pinion_capnp::Client as Connection;
use pinion_capnp::admin::AskUsage;
use pinion_client::{Changes, Cluster, Credentials, Operations, Usage, Zone};
use pinion_runtime::{now, sleep};
use pinion_security::Kind;

/// Writes 100 raw keys and 10 transactional ones, each with about 100 bytes.
async fn fill(client: &Cluster, prefix: &str) {
    let (mut raw, mut changes) = (Operations::default(), Changes::default());
    for number in 0..100 {
        let key = format!("{prefix}{number:02}");
        raw.put(FAMILY, key.as_bytes(), &[7; 93], None);
        if number < 10 {
            changes = changes.put(key.as_bytes(), &[7; 70]);
        }
    }
    assert_eq!(client.batch(raw).await.unwrap().first_error(), None);
    client.atomic_write(changes).await.unwrap();
}

async fn usage(client: &Cluster, prefix: &str) -> Usage {
    client.estimate_prefixes(&[prefix.into()]).await.unwrap().remove(0)
}

#[test]
fn each_key_counts_once_while_any_replica_answers() {
    with_plain(1, 4, async |cluster| {
        let client = connect(cluster, Credentials::default()).await.unwrap();
        client.split(&["a/30".into(), "a/60".into(), "b/50".into()]).await.unwrap();
        client.split_in(Zone::Transactional, &["b".into()]).await.unwrap();
        for prefix in ["a/", "b/"] {
            fill(&client, prefix).await;
        }
        let first = usage(&client, "a/").await;
        assert_eq!((first.bytes - first.transactional_bytes, first.keys), (10_000, 110));
        assert!(first.is_complete && (800..1200).contains(&first.transactional_bytes), "{first:?}");
        let ranges = [("", ""), ("a/25", "a/75"), ("a/5", "a/5"), ("c", "")];
        let ranges = ranges.map(|(start, end)| start.into()..end.into()).to_vec();
        let call = AskUsage { ranges, ..AskUsage::default() };
        for store in &cluster.stores {
            let report = Connection::connect(store.address()).await.unwrap().ask(&call).await;
            let keys: Vec<_> = report.unwrap().ranges.iter().map(|usage| usage.keys).collect();
            assert_eq!(keys, [220, 50, 0, 0]);
        }
        let many: Vec<_> = (0..2500).map(|it| format!("a/{:02}", it % 100).into_bytes()).collect();
        let sizes = client.estimate_prefixes(&many).await.unwrap();
        assert_eq!(sizes.iter().map(|usage| usage.keys).sum::<u64>(), 25 * 110);
        let wrong = client.estimate(&[("b".into(), "a".into())]).await.unwrap_err();
        assert!(wrong.to_string().contains("ends before its start"), "{wrong}");

        // Each region has three replicas. Some lose their leader, and some their majority.
        sleep(SECOND).await;
        cluster.cut_power(0);
        cluster.cut_power(1);
        let begun = now();
        let later = usage(&client, "a/").await;
        // A follower may have the keys in a table. One region more or less is over a quarter.
        assert!(later.bytes.abs_diff(first.bytes) < first.bytes / 5, "{later:?}");
        assert!(later.is_complete && later.keys.abs_diff(first.keys) < first.keys / 5, "{later:?}");
        assert!(first.is_of_leaders && !later.is_of_leaders);
        assert!(begun.elapsed() < 3 * SECOND, "{:?}", begun.elapsed());
    });
}

#[test]
fn keys_without_a_replica_are_named_and_count_as_empty() {
    with_plain(1, 4, async |cluster| {
        let client = connect(cluster, Credentials::default()).await.unwrap();
        fill(&client, "a/").await;
        let region = client.region(b"a/").await.unwrap().region;
        let mut lost: Vec<_> = region.peers.iter().map(|peer| peer.store).collect();
        lost.sort();
        assert_eq!(lost.len(), 3);
        for store in &lost {
            cluster.cut_power(usize::try_from(store.0).unwrap() - 1);
        }
        let mut report = client.usage_report(vec!["a/".into().."a0".into()], 0).await.unwrap();
        report.silent_stores.sort();
        assert_eq!(
            (&report.missing[0], report.silent_stores),
            (&("ra/".into().."ra0".into()), lost)
        );
        let usage = &report.ranges[0];
        assert!(!usage.is_complete && usage.bytes == usage.transactional_bytes, "{usage:?}");
    });
}

#[test]
fn a_user_learns_only_of_the_keys_that_it_may_read() {
    with_secure(1, async |cluster, admin| {
        for prefix in ["l/", "m/", "m0", "o/"] {
            fill(admin, prefix).await;
        }
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let expected = usage(admin, "m/").await;
        let at_once = futures_util::future::join_all((0..100).map(|_| usage(&app, "m/"))).await;
        assert!(expected.keys == 110 && at_once.iter().all(|usage| *usage == expected));
        assert_eq!(usage(&app, "p/").await.bytes, 0);
        let samples = app.usage_report(vec!["m/".into().."m0".into()], 1).await.unwrap().samples;
        assert!(!samples.is_empty() && samples.iter().all(|key| key.starts_with(b"m/")));
        for other in ["", "m", "l/"] {
            let refused = app.estimate_prefixes(&["m/".into(), other.into()]).await;
            assert_denied(refused, "within one prefix");
        }
        // Sizes of chosen ranges would let it search for keys.
        let monitor = connect(cluster, of(Kind::Monitor, "monitor")).await.unwrap();
        assert_denied(monitor.estimate_prefixes(&["m/".into()]).await, "may not read any key");
    });
}
