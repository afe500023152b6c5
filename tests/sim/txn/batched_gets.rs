//! Gets of several transactions that travel in one call.

use crate::support::single_store::{PATIENCE, SHORT, SLOW_DISK, SingleStore, alone};
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{join, poll};
use pinion_capnp::ClientError;
use pinion_capnp::txn::KeysAt;
use pinion_client::{At, Changes, Error, Refusal, Snapshot, Timestamp, Zone};
use pinion_runtime::{now, sleep};
use pinion_txn::Key;
use std::pin::pin;

impl SingleStore<'_> {
    async fn set(&self, key: &[u8], value: &[u8]) -> Timestamp {
        self.client.atomic_write(Changes::default().put(key, value)).await.unwrap()
    }

    async fn snapshot(&self) -> Snapshot {
        self.client.snapshot(At::Now).await.unwrap()
    }

    /// The calls that the store has admitted so far.
    fn calls(&self) -> u64 {
        pinion_shard::testing::calls_admitted(&self.store.shards()[0])
    }

    /// Which of the keys `getEach` answers.
    async fn answered(&self, gets: &[(&[u8], Timestamp)]) -> Vec<bool> {
        let gets = gets.iter().map(|(key, at)| (Key::new(key), *at)).collect();
        self.ask(KeysAt(gets)).await.unwrap().unwrap().iter().map(Option::is_some).collect()
    }
}

#[test]
fn each_get_of_a_shared_call_reads_its_own_snapshot() {
    alone(async |there| {
        let mut snapshots = vec![there.snapshot().await];
        for number in 0..3 {
            there.set(b"key", &[number]).await;
            snapshots.push(there.snapshot().await);
        }
        let expected = [None, Some(0), Some(1), Some(2)].map(|it| it.map(|n| Bytes::from(vec![n])));
        let order = [3, 0, 2, 1];
        let gets = order.map(async |index| snapshots[index].get(b"key").await.unwrap());
        assert_eq!(join_all(gets).await, order.map(|index| expected[index].clone()));
        let before = there.calls();
        let (old, new) = join!(snapshots[0].get(b"first"), snapshots[3].get(b"key"));
        assert_eq!([old.unwrap().unwrap(), new.unwrap().unwrap()], [&b""[..], &[2]]);
        assert_eq!(there.calls() - before, 1);
    });
}

#[test]
fn many_gets_take_few_calls() {
    alone(async |there| {
        let keys: Vec<_> = (0..=u8::MAX).map(|number| [number]).collect();
        join_all(keys.iter().map(|key| there.set(key, key))).await;
        let (snapshot, before) = (there.snapshot().await, there.calls());
        let gets = keys.iter().map(async |key| snapshot.get(key).await.unwrap().unwrap());
        assert_eq!(join_all(gets).await.concat(), keys.concat());
        let calls = there.calls() - before;
        assert!((4..16).contains(&calls), "{calls} calls");
    });
}

#[test]
fn a_key_is_not_changed_below_the_timestamp_of_its_shared_get() {
    alone(async |there| {
        let early = there.client.timestamp().await.unwrap();
        sleep(SHORT).await;
        let late = there.client.timestamp().await.unwrap();
        let gets = KeysAt(vec![(Key::new(b"other"), early), (Key::new(b"key"), late)]);
        assert!(there.ask_as_of(late, gets).await.unwrap().unwrap().iter().all(Option::is_some));
        assert!(there.commit_blindly(early, b"key").await > late);
    });
}

#[test]
fn the_store_skips_what_it_would_have_to_wait_for_or_to_refuse() {
    alone(async |there| {
        there.write_to_disk(b"on disk").await;
        let before = there.set(b"free", b"").await;
        there.client.timestamp().await.unwrap();
        there.lock(&[b"locked"]).await.unwrap();
        sleep(PATIENCE).await;
        let at = there.set(b"changed", b"").await;
        let write = there.held_by_disk(SLOW_DISK.start, there.set(b"in flight", b""));
        let read = async {
            sleep(SHORT).await;
            let gets: [(&[u8], _); 8] = [
                (b"free", at),
                (b"on disk", at),
                (b"locked", at),
                (b"in flight", at),
                (b"changed", before),
                (b"free", Timestamp::MAX),
                (b"z is in a region that does not know the time yet", at),
                (b"absent", at),
            ];
            there.answered(&gets).await
        };
        assert_eq!(join!(write, read).1, [true, false, false, false, false, false, false, true]);
    });
}

#[test]
fn an_answer_has_few_large_values() {
    alone(async |there| {
        let at = there.set(b"key", &vec![0; 30 << 10]).await;
        assert_eq!(there.answered(&[(&b"key"[..], at); 4]).await, [true, true, false, false]);
    });
}

#[test]
fn too_many_keys_and_a_key_without_a_timestamp_are_refused() {
    alone(async |there| {
        let many = vec![(Key::new(b"key"), Timestamp(1)); KeysAt::COUNT_MAX + 1];
        let answer = there.ask(KeysAt(many)).await;
        assert!(
            matches!(answer, Err(ClientError::Refused(Refusal::TooLarge { .. }))),
            "{answer:?}"
        );
        let answer = there.ask(KeysAt(vec![(Key::new(b"key"), Timestamp::ZERO)])).await;
        assert!(answer.unwrap_err().to_string().contains("needs a readTs"));
    });
}

#[test]
fn a_get_that_waits_for_the_disk_delays_no_other() {
    alone(async |there| {
        there.write_to_disk(b"on disk").await;
        there.set(b"key", b"new").await;
        let (snapshot, begun) = (there.snapshot().await, now());
        there.store.host.set_io_latency(SLOW_DISK);
        let timed = async |key| (snapshot.get(key).await.unwrap().unwrap(), begun.elapsed());
        let (slow, fast) = join!(timed(b"on disk"), timed(b"key"));
        assert_eq!([slow.0, fast.0], ["old", "new"]);
        assert!(slow.1 >= SLOW_DISK.start && fast.1 < SHORT, "{:?} and {:?}", slow.1, fast.1);
    });
}

#[test]
fn a_get_that_is_not_polled_delays_no_other() {
    alone(async |there| {
        there.set(b"key", b"value").await;
        let (snapshot, begun) = (there.snapshot().await, now());
        let mut first = pin!(snapshot.get(b"key"));
        assert!(poll!(&mut first).is_pending());
        assert_eq!(snapshot.get(b"key").await.unwrap().unwrap(), "value");
        assert!(begun.elapsed() < SHORT);
        assert_eq!(first.await.unwrap().unwrap(), "value");
    });
}

#[test]
fn shared_gets_end_at_their_deadline_when_the_store_is_silent() {
    alone(async |there| {
        let client = there.client.with_timeout(10 * SHORT);
        let (snapshot, begun) = (client.snapshot(At::Now).await.unwrap(), now());
        there.store.host.pause();
        for answer in join_all([b"a", b"b"].map(|key| snapshot.get(key))).await {
            assert!(matches!(answer, Err(Error::TimedOut { .. })), "{answer:?}");
        }
        assert!(begun.elapsed() < 12 * SHORT, "it took {:?}", begun.elapsed());
    });
}

#[test]
fn shared_gets_follow_a_split_that_their_client_has_not_seen() {
    alone(async |there| {
        let keys = [b"a", b"b", b"y", b"z"];
        join_all(keys.map(|key| there.set(key, key))).await;
        let other = crate::support::client::connect(there.cluster).await;
        other.split_in(Zone::Transactional, &[b"m".to_vec()]).await.unwrap();
        let snapshot = there.snapshot().await;
        let gets = keys.map(async |key| snapshot.get(key).await.unwrap().unwrap());
        assert_eq!(join_all(gets).await.concat(), b"abyz");
    });
}
