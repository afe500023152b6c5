//! Segments whose values contain groups, after damage.

use super::*;
use crate::log::format::{GROUP_HEADER, segment_name};
use crate::log::gaps::{self, AtGap};
use crate::log::reading::FoundGroup;
use crate::log::{Log, LogConfig, Record};
use bytes::Bytes;
use pinion_runtime::{fs, sim};
use pinion_types::{CoreId, LogIndex, RegionId, Term};

/// An epoch of 0.5.0, and a random one.
pub(in crate::log) const COUNTED: u64 = 1;
pub(in crate::log) const SALTED: u64 = 0x1_2345_6789;
/// Where the payload begins in a group with one entry.
pub(in crate::log) const PAYLOAD_AT: usize = GROUP_HEADER + 42;

/// A group of segment 2 with an entry of stream 1 for each payload. The first entry has the group's
/// number as its index.
pub(in crate::log) fn group(epoch: u64, number: u64, payloads: &[&[u8]]) -> Vec<u8> {
    let mut group = vec![0; GROUP_HEADER];
    for (index, payload) in (number..).zip(payloads) {
        let payload = &Bytes::copy_from_slice(payload);
        let (stream, term) = (RegionId(1), Term(1));
        Record::Entry { stream, index: LogIndex(index), term, kind: 0, payload }
            .encode(index, &mut group);
    }
    let header = GroupHeader {
        epoch,
        segment: 2,
        number,
        durable_through: number - 1,
        oldest: 2,
        body_len: (group.len() - GROUP_HEADER).try_into().unwrap(),
        records: payloads.len().try_into().unwrap(),
    };
    header.encode(&mut group);
    group.resize(group.len().next_multiple_of(BLOCK), 0);
    group
}

/// Groups of one block, each with this payload.
pub(in crate::log) fn groups(epoch: u64, numbers: std::ops::Range<u64>, payload: &str) -> Vec<u8> {
    numbers.flat_map(|number| group(epoch, number, &[payload.as_bytes()])).collect()
}

/// A group whose value has `stored` from the group's second block on.
pub(in crate::log) fn carrier(epoch: u64, number: u64, stored: &[u8]) -> Vec<u8> {
    group(epoch, number, &[&[&[b'v'; BLOCK - PAYLOAD_AT], stored].concat()])
}

/// The numbers of the sound groups that count in a segment that begins with group 1. Demands that
/// none of them is a stored one.
fn own(epoch: u64, bytes: &[u8], later: Option<u64>, resumed: &[u64]) -> Vec<u64> {
    let due = GroupId { epoch, segment: 2, number: 1 };
    let later = later.map(|number| GroupId { epoch, segment: 3, number });
    let known = KnownHeaders { segment: 2, epochs: Some(epoch..=epoch), later, resumed };
    let chains = select(&find(bytes, Some(due)), bytes.len(), &known).chains;
    let offsets = chains.iter().flat_map(|chain| &chain.offsets);
    let sound = offsets.filter_map(|offset| GroupHeader::decode(&bytes[*offset..]));
    let number = |(header, body): (GroupHeader, &[u8])| {
        assert!(&body[42..] != b"stored", "group {} is a part of a value", header.number);
        header.number
    };
    sound.map(number).collect()
}

#[test]
fn stored_groups_never_count_and_the_groups_behind_them_do() {
    let damages = [0..BLOCK, 0..512, 0..56, 4..8, 48..56, 49..60, 56..80, 57..61, 512..1024];
    for epoch in [COUNTED, SALTED] {
        for numbers in [1..3, 1..9, 3..4, 3..6, 4..5, 4..9, 5..6, 6..7, 900..902] {
            for (damage, fill) in damages.iter().flat_map(|it| [(it, 0), (it, 0xa5)]) {
                let stored = [groups(epoch, numbers.clone(), "stored"), vec![b'v'; 100]];
                let mut carrier = carrier(epoch, 3, &stored.concat());
                carrier[damage.clone()].fill(fill);
                let bytes = [groups(epoch, 1..3, "own"), carrier, groups(epoch, 4..6, "own")];
                for later in [None, Some(6)] {
                    let own = own(epoch, &bytes.concat(), later, &[]);
                    assert_eq!(own, [1, 2, 4, 5], "{numbers:?}, {damage:?}, {fill}");
                }
            }
        }
    }
}

#[test]
fn a_stored_group_at_the_end_of_a_value_does_not_join_the_next_group() {
    let mut carrier = carrier(COUNTED, 2, &groups(COUNTED, 2..3, "stored"));
    carrier[..BLOCK].fill(0);
    let bytes = [groups(COUNTED, 1..2, "own"), carrier, groups(COUNTED, 3..5, "own")];
    assert_eq!(own(COUNTED, &bytes.concat(), None, &[]), [1, 3, 4]);
}

#[test]
fn the_last_group_hides_its_value_if_it_is_damaged_torn_or_cut() {
    let front = groups(COUNTED, 1..3, "own");
    let with = |stored: &[u8], damage: std::ops::Range<usize>| {
        let mut carrier = carrier(COUNTED, 3, &[stored, &[b'v'; 100]].concat());
        carrier[damage].fill(0);
        [&front[..], &carrier].concat()
    };
    let later = groups(COUNTED, 4..6, "stored");
    for damage in [0..56, 48..52, 512..1024] {
        assert_eq!(own(COUNTED, &with(&later, damage), None, &[]), [1, 2]);
    }
    assert_eq!(own(COUNTED, &with(&later, 0..0)[..5 * BLOCK], None, &[]), [1, 2]);
    let whole_log = groups(COUNTED, 1..7, "stored");
    assert_eq!(own(COUNTED, &with(&whole_log, 0..BLOCK), None, &[]), [1, 2]);
}

#[test]
fn a_stored_log_that_is_cut_off_hides_no_later_group() {
    let stored = [groups(COUNTED, 4..5, "stored"), group(COUNTED, 5, &[&[b'v'; 10_000]])].concat();
    let mut carrier = carrier(COUNTED, 2, &stored[..BLOCK + 500]);
    carrier[..512].fill(0);
    let bytes = [groups(COUNTED, 1..2, "own"), carrier, groups(COUNTED, 3..9, "own")];
    assert_eq!(own(COUNTED, &bytes.concat(), None, &[]), [1, 3, 4, 5, 6, 7, 8]);
}

#[test]
fn groups_between_two_holes_count_if_they_cannot_be_in_a_value() {
    let segment = |epoch, hole_blocks| {
        let hole = vec![0; hole_blocks * BLOCK];
        let [first, middle, last] = [1..2, 3..5, 6..7].map(|it| groups(epoch, it, "own"));
        [first, hole.clone(), middle, hole, last].concat()
    };
    assert_eq!(own(SALTED, &segment(SALTED, 9), None, &[]), [1, 3, 4, 6]);
    assert_eq!(own(COUNTED, &segment(COUNTED, 1), None, &[]), [1, 3, 4, 6]);
    assert_eq!(own(COUNTED, &segment(COUNTED, 9), None, &[3, 6]), [1, 3, 4, 6]);

    // The groups 2 to 5 are lost, and the value of the last one has a group 3.
    let mut carrier = carrier(COUNTED, 5, &[groups(COUNTED, 3..4, "stored"), vec![1; 9]].concat());
    carrier[..BLOCK].fill(0);
    let lost = vec![0; 3 * BLOCK];
    let bytes =
        [groups(COUNTED, 1..2, "own"), lost, carrier, groups(COUNTED, 6..7, "own")].concat();
    assert_eq!(own(COUNTED, &bytes, None, &[]), [1, 6]);
    assert_eq!(own(COUNTED, &bytes[..bytes.len() - BLOCK], Some(6), &[]), [1]);
}

#[test]
fn blocks_that_only_look_like_long_groups_hide_no_sound_one() {
    let mut lookalike = group(SALTED, 900, &[b"stored"]);
    lookalike[48..52].copy_from_slice(&(50 * 4096_u32).to_le_bytes());
    let bytes = [lookalike.repeat(100), groups(SALTED, 3..4, "own")];
    assert_eq!(own(SALTED, &bytes.concat(), None, &[]), [3]);
}

/// The gaps that a start finds in a segment of 0.5.0 with these blocks, and the log's next group.
/// Demands that it reads no stored group.
fn start(blocks: &[Vec<u8>], notes: &[&str]) -> (Vec<(u64, u64)>, u64) {
    let mut file = [vec![0; BLOCK], blocks.concat(), vec![0; BLOCK]].concat();
    let size = file.len() as u64;
    let header = SegmentHeader { core: 0, number: 2, epoch: COUNTED, first_group: 1, size };
    header.encode(&mut file[..BLOCK]);
    let read = async || {
        let directory = std::path::Path::new("/log");
        fs::create_dir_all(directory).await.unwrap();
        fs::write_atomically(directory.join(segment_name(2)), &file).await.unwrap();
        for note in notes {
            fs::write_atomically(directory.join(note), &[]).await.unwrap();
        }
        let look = &mut |_: &FoundGroup, bytes: &[u8]| {
            assert!(!bytes[PAYLOAD_AT..].starts_with(b"stored"), "a value is read as a group");
        };
        let (_, reading, gaps) =
            gaps::read(directory, CoreId(0), None, AtGap::Skip, look).await.unwrap();
        (gaps.found.iter().map(|gap| (gap.groups.start, gap.groups.end)).collect(), reading.next)
    };
    sim::run(sim::Config::new(1), |simulation| simulation.block_on(read()))
}

#[test]
fn a_start_reads_no_stored_group_behind_damage_or_in_a_torn_end() {
    let front = groups(COUNTED, 1..3, "own");
    for damage in [0..512, 512..1024] {
        let stored = [groups(COUNTED, 1..7, "stored"), vec![b'v'; 100]].concat();
        let mut carrier = carrier(COUNTED, 3, &stored);
        carrier[damage.clone()].fill(0);
        let mut blocks = vec![front.clone(), carrier];
        assert_eq!(start(&blocks, &[]), (vec![], 3), "a torn end is no gap");
        blocks.push(groups(COUNTED, 4..9, "own"));
        // A damaged payload costs only its entry.
        let gaps = if damage.start == 0 { vec![(3, 4)] } else { vec![] };
        assert_eq!(start(&blocks, &[]), (gaps, 9));
    }
}

#[test]
fn a_start_keeps_the_groups_between_gaps_that_an_earlier_one_has_passed() {
    let hole = vec![0; 9 * BLOCK];
    let [first, middle, last] = [1..2, 3..5, 6..7].map(|it| groups(COUNTED, it, "own"));
    let blocks = [first, hole.clone(), middle, hole, last];
    assert_eq!(start(&blocks, &["2-3.skipped", "5-6.skipped"]), (vec![(2, 3), (5, 6)], 7));
    assert_eq!(start(&blocks, &[]), (vec![(2, 6)], 7));
}

#[test]
fn two_new_logs_have_different_epochs() {
    let open = async |directory: &str| {
        fs::create_dir_all(directory).await.unwrap();
        let config = LogConfig { segment_bytes: 64 << 10, ..LogConfig::default() };
        Log::open(directory.as_ref(), config).await.unwrap().0.0.epoch
    };
    sim::run(sim::Config::new(1), |simulation| {
        let epochs = simulation.block_on(async { [open("/first").await, open("/second").await] });
        assert!(epochs[0] != epochs[1] && epochs.into_iter().all(is_salted), "{epochs:?}");
    });
}
