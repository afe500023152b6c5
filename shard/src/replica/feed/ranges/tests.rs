//! Tests of the index of watched ranges.

use super::*;
use pinion_engine::batch::WriteBatch;
use pinion_txn::Key;

const FAMILY: ColumnFamily = ColumnFamily::Default;

fn step(after: u64, through: u64) -> Step {
    Step { after: (LogIndex(after), Term(1)), through: LogIndex(through) }
}

/// All keys of up to three bytes below 3.
fn short_keys() -> Vec<Vec<u8>> {
    let spell = |length, number: u8| (0..length).map(|at| number / 3_u8.pow(at) % 3).collect();
    let of_length = |length| (0..3_u8.pow(length)).map(move |number| spell(length, number));
    (0..4).flat_map(of_length).collect()
}

#[test]
fn the_first_write_after_a_thaw_is_not_skipped() {
    let ranges = Ranges::new(1);
    let waiter = ranges.track(FAMILY, (b"a", b"b"), LogIndex(7)).wait();
    ranges.dismiss();
    ranges.note_by_end(|_| true, step(7, 8));
    ranges.note_by_end(|_| true, step(8, 9));
    ranges.dismiss();
    assert_eq!(waiter.woken(Waker::noop()), Some(Woken::After((LogIndex(7), Term(1)))));
}

#[test]
fn a_write_concerns_exactly_the_ranges_that_have_its_keys() {
    let keys = short_keys();
    let pairs = keys.iter().flat_map(|start| keys.iter().map(move |end| (&start[..], &end[..])));
    let bounds: Vec<_> = pairs.filter(|(start, end)| start < end).collect();
    let ranges = Ranges::new(1);
    let track = |bounds: &(&[u8], &[u8])| ranges.track(FAMILY, *bounds, LogIndex(0));
    let all: Vec<_> = bounds.iter().map(track).collect();
    let mut last = 0;
    let mut check = |batch: &mut WriteBatch, is_concerned: &dyn Fn(&[u8], &[u8]) -> bool| {
        batch.delete_range(ColumnFamily::Lock, b"", b"");
        ranges.note_writes(batch.view(), step(last, last + 2));
        last += 2;
        for (&(start, end), tracked) in bounds.iter().zip(&all) {
            let is_noted = tracked.quiet_after() == LogIndex(last);
            assert_eq!(is_noted, is_concerned(start, end), "{start:?} {end:?} {batch:?}");
        }
    };
    for key in keys.iter().map(Vec::as_slice) {
        let mut batch = WriteBatch::new();
        batch.put(FAMILY, key, b"");
        check(&mut batch, &|start, end| start <= key && key < end);
        let mut batch = WriteBatch::new();
        batch.delete_range(FAMILY, key, b"");
        check(&mut batch, &|_, end| key < end);
    }
    for &(low, high) in &bounds {
        let mut batch = WriteBatch::new();
        batch.delete_range(FAMILY, low, high);
        check(&mut batch, &|start, end| low < end && start < high);
    }
    drop(all);
    let index = ranges.index.borrow();
    assert!(index.by_bounds.is_empty() && index.by_prefix.is_empty() && index.lengths.is_empty());
}

#[test]
fn a_write_is_not_compared_with_the_siblings_of_its_prefix() {
    let raw = |key: &[u8]| key.to_vec();
    let transactional = |key: &[u8]| Key::new(key).stored().to_vec();
    for stored in [&raw as &dyn Fn(&[u8]) -> Vec<u8>, &transactional] {
        let ranges = Ranges::new(1);
        let track = |byte| {
            let bounds = [byte, byte + 1].map(|last| stored(&[b'p', last]));
            ranges.track(FAMILY, (&bounds[0], &bounds[1]), LogIndex(0))
        };
        let _held: Vec<_> = (0..u8::MAX).map(track).collect();
        let compared = ranges.index.borrow().near(&stored(b"pm/key")).count();
        assert!((1..=2).contains(&compared), "{compared}");
    }
}

#[test]
fn a_range_that_nobody_has_held_counts_as_written() {
    let ranges = Ranges::new(1);
    let track = |applied| ranges.track(FAMILY, (b"a", b"b"), LogIndex(applied));
    let kept = track(3).keep().unwrap();
    assert_eq!(track(5).quiet_after(), LogIndex(3));
    kept.release();
    assert_eq!(track(7).quiet_after(), LogIndex(7));
}
