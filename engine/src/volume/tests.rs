//! The limit and the window, beside disks with fixed times.

use super::*;
use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};
use pinion_runtime::{sim, sleep};
use std::cell::Cell;
use std::rc::Rc;

const MS: Duration = Duration::from_millis(1);

/// Runs `test` with a log whose writes have taken 1 ms, and with the window of a reading core.
fn with_volume(test: impl AsyncFnOnce(WriteMonitor, Rc<ReadWindow>) + Send) {
    sim::run(sim::Config::new(1), |simulation| {
        simulation.block_on(async {
            let mut log = WriteMonitor::default();
            let window = Rc::<ReadWindow>::default();
            window.follow(log.volume.clone());
            write(&mut log, MS, 100).await;
            assert!(!window.announce_read());
            test(log, window).await;
        });
    });
}

async fn write(log: &mut WriteMonitor, time: Duration, count: usize) {
    for _ in 0..count {
        let begun = now();
        sleep(time).await;
        log.note(begun, time);
    }
}

async fn lower_limit_to_one(log: &mut WriteMonitor) {
    while log.volume.reads_max() != Some(1) {
        log.volume.note_read();
        write(log, 100 * MS, 1).await;
    }
}

/// Has 300 callers read for `duration`, from a disk that takes `time` whatever its load.
async fn read(window: &Rc<ReadWindow>, time: Duration, duration: Duration) {
    let begun = now();
    let caller = async || {
        while begun.elapsed() < duration {
            window.run(sleep(time)).await;
        }
    };
    join_all((0..300).map(|_| caller())).await;
}

#[test]
fn a_slow_write_among_fast_ones_limits_nothing() {
    with_volume(async |mut log, window| {
        for _ in 0..20 {
            write(&mut log, 20 * MS, 1).await;
            write(&mut log, MS, 5).await;
        }
        assert!(!window.announce_read());
    });
}

#[test]
fn slow_writes_without_reads_take_at_most_one_step() {
    with_volume(async |mut log, _| {
        write(&mut log, 100 * MS, 20).await;
        assert_eq!(log.volume.reads_max(), Some(READS_MAX / DECREASE_MAX));
        write(&mut log, 100 * MS, 20).await;
        assert_eq!(log.volume.reads_max(), None);
    });
}

#[test]
fn a_limit_ends_when_nothing_is_written() {
    with_volume(async |mut log, window| {
        lower_limit_to_one(&mut log).await;
        assert!(window.announce_read());
        sleep(LIMIT_LASTS + 101 * MS).await;
        assert!(!window.announce_read());
    });
}

#[test]
fn quick_reads_are_not_limited_beside_a_slow_log() {
    with_volume(async |mut log, window| {
        lower_limit_to_one(&mut log).await;
        read(&window, MS, 2 * INTERVAL).await;
        assert_eq!(window.reads_max(), None);
        assert!(!window.announce_read());
    });
}

#[test]
fn reads_regain_their_depth_on_a_volume_that_has_become_slower() {
    with_volume(async |mut log, window| {
        lower_limit_to_one(&mut log).await;
        join(write(&mut log, 20 * MS, 200), read(&window, 20 * MS, 4000 * MS)).await;
        assert!(!window.announce_read());
    });
}

#[test]
fn a_paused_caller_keeps_no_turn_and_a_dropped_one_reads_nothing() {
    with_volume(async |mut log, window| {
        lower_limit_to_one(&mut log).await;
        while window.reads_max() != Some(1) {
            window.run(sleep(10 * MS)).await;
        }
        let reads = Rc::new(Cell::new(0));
        let counted = |reads: Rc<Cell<u32>>| async move {
            sleep(10 * MS).await;
            reads.update(|count| count + 1);
        };
        let mut paused = Box::pin(window.run(counted(reads.clone())));
        assert!(paused.as_mut().now_or_never().is_none());
        sleep(MS).await;
        assert!(window.run(counted(reads.clone())).now_or_never().is_none());
        let begun = now();
        window.run(counted(reads.clone())).await;
        assert!(begun.elapsed() > 15 * MS, "the reads took turns");
        assert_eq!(reads.get(), 2);
    });
}
