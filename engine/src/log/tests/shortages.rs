//! What the log does when something is short, and with what is larger than its segments.

use super::*;
use pinion_runtime::sim;
use std::time::Duration;

#[test]
fn a_start_without_space_for_a_segment_takes_a_smaller_one() {
    sim::run(sim::Config::new(1), |simulation| {
        let host = simulation.driver();
        simulation.block_on(async {
            let directory = PathBuf::from("/log");
            pinion_runtime::fs::create_dir_all(&directory).await.unwrap();
            let config = LogConfig { segment_bytes: 4 << 20, ..LogConfig::default() };
            let (log, _) = Log::open(&directory, config.clone()).await.unwrap();
            append(&log, 1, b"first").await;
            log.close().await.unwrap();
            drop(log);
            for index in 2..7 {
                host.set_disk_size(Some(host.disk_used() + (1 << 20)));
                let (log, _) = Log::open(&directory, config.clone()).await.unwrap();
                append(&log, index, b"later").await;
                log.close().await.unwrap();
            }
            host.set_disk_size(None);
            let (log, _) = Log::open(&directory, config).await.unwrap();
            assert_eq!(
                (read(&log, 1).await, read(&log, 6).await),
                ("first".into(), "later".into())
            );
        });
    });
}

#[test]
fn what_others_accepted_gets_a_segment_of_its_size() {
    run("accepted", async |directory| {
        let (log, _) = Log::open(&directory, config()).await.unwrap();
        append(&log, 1, b"before").await;
        let payload = Bytes::from(vec![7; 300 << 10]);
        log.append_accepted(&[entry(2, 1, &payload)], Durability::Sync).await.unwrap();
        append(&log, 3, b"behind").await;
        assert_eq!(read(&log, 2).await, payload);
        log.close().await.unwrap();
        drop(log);
        let (log, recovered) = Log::open(&directory, config()).await.unwrap();
        assert_eq!(recovered.streams[&RegionId(1)].last_index, LogIndex(3));
        assert_eq!(read(&log, 2).await, payload);
        append(&log, 4, b"later").await;
        assert_eq!((read(&log, 3).await, read(&log, 4).await), ("behind".into(), "later".into()));
    });
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test moves the directory away")]
fn a_log_whose_directory_is_gone_waits_for_it() {
    run("gone", async |directory| {
        let (log, _) = Log::open(&directory, config()).await.unwrap();
        let away = directory.with_extension("away");
        std::fs::rename(&directory, &away).unwrap();
        let payload = Bytes::from(vec![1; 8 << 10]);
        let mut index = 1;
        let refused = loop {
            match log.append(&[entry(index, 1, &payload)], Durability::Sync).await {
                Ok(()) => index += 1,
                Err(error) => break error,
            }
            assert!(index < 100, "there are only so many segments");
            // The log notices when it prepares the next segment.
            pinion_runtime::sleep(Duration::from_millis(5)).await;
        };
        assert!(matches!(refused, Error::LogWaits { .. }), "{refused}");
        assert_eq!(log.failure(), None);
        std::fs::rename(&away, &directory).unwrap();
        log.wait_for_write_slot().await;
        append(&log, index, b"goes on").await;
        log.close().await.unwrap();
        drop(log);
        let (log, _) = Log::open(&directory, config()).await.unwrap();
        assert_eq!(read(&log, index).await, "goes on");
    });
}

#[test]
fn small_groups_overlap_only_on_a_slow_disk() {
    let overlaps = |write_us: u64, bytes: usize| {
        sim::run(sim::Config::new(1), |simulation| {
            let write = Duration::from_micros(write_us);
            simulation.driver().set_io_latency(write..write + Duration::from_micros(1));
            simulation.block_on(async {
                let directory = PathBuf::from("/log");
                pinion_runtime::fs::create_dir_all(&directory).await.unwrap();
                let config = LogConfig { segment_bytes: 1 << 20, ..LogConfig::default() };
                let (log, _) = Log::open(&directory, config).await.unwrap();
                append(&log, 1, b"first").await;
                let (payload, durable) = (Bytes::from(vec![7; bytes]), log.durable_through());
                drop(log.append(&[entry(2, 1, &payload)], Durability::Sync));
                pinion_runtime::sleep(write / 2).await;
                log.wait_for_write_slot().await;
                log.durable_through() == durable
            })
        })
    };
    assert!(!overlaps(200, 100));
    assert!(overlaps(200, 5000));
    assert!(overlaps(1000, 100));
}

#[test]
fn an_overwrite_without_space_waits_and_nothing_acknowledged_is_lost() {
    for seed in 0..8 {
        sim::run(sim::Config::new(seed), |simulation| {
            let host = simulation.add_host("store");
            host.set_copy_on_write(true);
            let (directory, disk) = (std::path::Path::new("/log"), host.clone());
            let config = || LogConfig { segment_bytes: 1 << 20, ..LogConfig::default() };
            let payload = Bytes::from(vec![7; 20 << 10]);
            let written = payload.clone();
            let writing = host.spawn_core(pinion_types::CoreId(0), async move {
                pinion_runtime::fs::create_dir_durably("/", "log").await.unwrap();
                let (log, _) = Log::open(directory, config()).await.unwrap();
                log.settle().await;
                // A part of the large group fits, and all of the small one behind it.
                disk.set_disk_size(Some(disk.disk_used() + (8 << 10)));
                let large = log.append(&[entry(1, 1, &written)], Durability::Sync);
                pinion_runtime::sleep(Duration::from_millis(50)).await;
                let small = log.append(&[entry(2, 1, &Bytes::from("small"))], Durability::Sync);
                let durable = log.durable_through();
                pinion_runtime::sleep(Duration::from_secs(30)).await;
                assert_eq!((log.failure(), log.durable_through()), (None, durable));
                assert!(log.check_space().unwrap_err().is_disk_full() && log.shortage().is_some());
                disk.set_disk_size(None);
                large.await.unwrap();
                small.await.unwrap();
                log.check_space().unwrap();
            });
            simulation.block_on(writing).unwrap();
            host.crash();
            host.start();
            let reading = host.spawn_core(pinion_types::CoreId(0), async move {
                let (log, _) = Log::open(directory, config()).await.unwrap();
                assert_eq!((read(&log, 1).await, read(&log, 2).await), (payload, "small".into()));
            });
            simulation.block_on(reading).unwrap();
        });
    }
}
