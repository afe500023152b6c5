//! The reader after seeded damage to a log that the real writer has made.

use super::*;
use crate::log::format::{BLOCK, GROUP_HEADER, GroupHeader, SegmentHeader, seal, segment_name};
use crate::log::{Durability, Log, LogConfig, RECORD_OVERHEAD_BYTES, Record, Released};
use pinion_runtime::{fs, random_u64, sim};
use pinion_types::Term;
use std::cell::RefCell;
use std::path::Path;

const DIRECTORY: &str = "/log";
const STREAMS: [RegionId; 2] = [RegionId(1), RegionId(2)];

type Files = BTreeMap<PathBuf, Vec<u8>>;

thread_local! {
    /// The files that [`read_at`] reads.
    static FILES: RefCell<Files> = RefCell::default();
}

/// A Raft log as its owner knows it.
#[derive(Default)]
struct Model {
    entries: Vec<LogEntry>,
    term: u64,
    commit: u64,
    released: u64,
}

fn below(end: usize) -> usize {
    usize::try_from(random_u64() % end as u64).unwrap()
}

fn read_at(path: &Path, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let offset = usize::try_from(offset).map_err(io::Error::other)?;
    Ok(FILES.with_borrow(|files| files[path][offset..][..len].to_vec()))
}

impl Model {
    /// Appends a few entries. A new leader may first replace those that are not committed.
    async fn append(&mut self, log: &Log, stream: RegionId) {
        if self.term == 0 || below(6) == 0 {
            self.term += 1;
            let commit = usize::try_from(self.commit).unwrap();
            self.entries.truncate(commit + below(self.entries.len() - commit + 1));
        }
        let first = self.entries.len();
        let term = Term(self.term);
        for _ in 0..=below(4) {
            let mut payload = random_u64().to_le_bytes().to_vec();
            payload.resize(8 + below(3000), b'v');
            let index = LogIndex(self.entries.len() as u64 + 1);
            self.entries.push(LogEntry { index, term, kind: 0, payload: payload.into() });
        }
        if below(3) == 0 {
            self.commit = self.commit.max(below(self.entries.len() + 1) as u64);
        }
        let mut records = Vec::new();
        for LogEntry { index, payload, .. } in &self.entries[first..] {
            records.push(Record::Entry { stream, index: *index, term, kind: 0, payload });
        }
        records.push(Record::HardState { stream, term, vote: 0, commit: LogIndex(self.commit) });
        log.append(&records, Durability::Sync).await.unwrap();
    }

    /// Lets the log recycle the segments of the committed entries.
    async fn release(&mut self, log: &Log, stream: RegionId) {
        let Some(last) = self.entries.iter().find(|it| it.index.0 == self.commit) else { return };
        let compact = Record::Compact { stream, index: last.index, term: last.term };
        log.append(&[compact], Durability::Sync).await.unwrap();
        log.release(stream, Released { entries_through: last.index, edits_through: 0 });
        self.released = self.commit;
    }
}

/// Writes a log through several starts. Returns its files, and its last group.
async fn write(models: &mut [Model; 2]) -> (Files, u64) {
    let config = LogConfig { segment_bytes: 64 << 10, ..LogConfig::default() };
    fs::create_dir_all(DIRECTORY).await.unwrap();
    let mut last_group = 0;
    for _ in 0..3 {
        let (log, _) = Log::open(DIRECTORY.as_ref(), config.clone()).await.unwrap();
        for _ in 0..25 {
            let which = below(2);
            models[which].append(&log, STREAMS[which]).await;
            if below(8) == 0 {
                models[which].release(&log, STREAMS[which]).await;
            }
        }
        last_group = log.durable_through();
        log.close().await.unwrap();
    }
    let mut files = Files::new();
    for entry in fs::read_dir(DIRECTORY).await.unwrap() {
        let path = Path::new(DIRECTORY).join(entry.name);
        files.insert(path.clone(), fs::read(&path).await.unwrap());
    }
    (files, last_group)
}

fn damage(files: &mut Files) {
    let path = files.keys().nth(below(files.len())).unwrap().clone();
    let bytes = files.get_mut(&path).unwrap();
    let at = below(bytes.len() + 1);
    match below(5) {
        0 => drop(files.remove(&path)),
        1 => bytes.truncate(at),
        2 => bytes.iter_mut().skip(at).take(below(30_000)).for_each(|byte| *byte = 0),
        3 => bytes.iter_mut().take(at).for_each(|byte| *byte = 0),
        _ => bytes.iter_mut().skip(at).take(below(300)).for_each(|byte| *byte ^= 0xa5),
    }
}

/// The file and the offset of each copy of a payload, by its first bytes, which are random.
fn places(files: &Files, models: &[Model; 2]) -> BTreeMap<Vec<u8>, Vec<(PathBuf, usize)>> {
    let entries = models.iter().flat_map(|model| &model.entries);
    let mut places: BTreeMap<_, _> = entries.map(|it| (it.payload[..8].to_vec(), vec![])).collect();
    for (path, bytes) in files {
        for (offset, start) in bytes.windows(8).enumerate() {
            if !matches!(start, [0, 0, 0, ..] | [b'v', b'v', b'v', ..])
                && let Some(copies) = places.get_mut(start)
            {
                copies.push((path.clone(), offset));
            }
        }
    }
    places
}

/// Reads the files, and compares the result with the models. `is_sound` says whether a copy of an
/// entry is undamaged. Returns the losses.
fn check(
    files: &Files,
    last_group: u64,
    models: &[Model; 2],
    is_sound: &dyn Fn(&Files, &LogEntry) -> bool,
) -> Vec<String> {
    let lengths: Vec<_> = files.iter().map(|(path, it)| (path.clone(), it.len() as u64)).collect();
    FILES.set(files.clone());
    let mut logs = LogRemains::new(read_at);
    let losses = logs.add_log(CoreId(0), &lengths, last_group).unwrap();
    for (stream, model) in STREAMS.into_iter().zip(models) {
        let found = logs.entries(stream, LogIndex(0), LogIndex(u64::MAX), None).unwrap();
        assert!(found.is_sorted_by_key(|it| it.entry.term), "a replaced entry has returned");
        for SalvagedEntry { entry, is_committed, .. } in &found {
            let is_so = entry.index.0 <= model.commit && model.entries.contains(entry);
            assert!(is_so || !is_committed, "entry {} is not committed", entry.index);
        }
        let owner = logs.streams.get(&stream).and_then(|it| it.ownership.as_ref());
        let last = owner.map(|log| log.last_index);
        for entry in &model.entries {
            let is_there = found.iter().any(|it| it.entry == *entry);
            let index = entry.index;
            assert!(is_there || !is_sound(files, entry), "entry {index} is sound; {losses:?}");
            let is_needed = index.0 > model.released;
            let is_noticed = !losses.is_empty() || last >= Some(index);
            assert!(is_there || !is_needed || is_noticed, "entry {index} is lost in silence");
        }
    }
    losses
}

#[test]
fn every_sound_entry_is_found_and_no_replaced_one_counts_as_committed() {
    let mut damaged_logs = 0;
    for seed in 0..12 {
        println!("seed {seed}");
        sim::run(sim::Config::new(seed), |simulation| {
            simulation.block_on(async {
                let mut models = <[Model; 2]>::default();
                let (whole, last_group) = write(&mut models).await;
                let places = places(&whole, &models);
                let is_sound = |files: &Files, entry: &LogEntry| {
                    places[&entry.payload[..8]].iter().any(|(path, offset)| {
                        let record = offset - RECORD_OVERHEAD_BYTES..offset + entry.payload.len();
                        let now = files.get(path).and_then(|bytes| bytes.get(record.clone()));
                        now.is_some_and(|now| {
                            *now == whole[path][record] && now.ends_with(&entry.payload)
                        })
                    })
                };
                assert_eq!(check(&whole, last_group, &models, &is_sound), [""; 0]);
                for _ in 0..15 {
                    let mut files = whole.clone();
                    (0..=below(3)).for_each(|_| damage(&mut files));
                    let losses = check(&files, last_group, &models, &is_sound);
                    damaged_logs += usize::from(!losses.is_empty());
                }
            });
        });
    }
    assert!(damaged_logs > 50, "{damaged_logs}");
}

#[test]
fn records_within_a_damaged_value_are_not_taken_for_entries() {
    let mut inner = vec![0; 100];
    let payload = Bytes::from_static(b"of another store");
    let entry = |index, payload| Record::Entry {
        stream: STREAMS[0],
        index: LogIndex(index),
        term: Term(1),
        kind: 0,
        payload,
    };
    entry(3, &payload).encode(3, &mut inner);
    let inner = Bytes::from(inner);
    let mut group = vec![0; GROUP_HEADER];
    entry(1, &inner).encode(1, &mut group);
    entry(2, &payload).encode(2, &mut group);
    seal(&mut group, 2);
    // The checksum of the group, and the start of the first value.
    group[4..8].fill(0);
    group[100..110].fill(1);
    let file = [vec![0; BLOCK], group].concat();
    let found = Segment::scan(&file, 2, CoreId(0), 0).unwrap().loose;
    assert_eq!(found.iter().map(|(_, copy)| copy.index).collect::<Vec<_>>(), [LogIndex(2)]);
}

#[test]
fn damage_in_a_long_value_is_not_mistaken_for_one_wrong_byte() {
    let file_with = |len: usize, damage: &[u8]| {
        let payload = Bytes::from(vec![b'v'; len]);
        let index = LogIndex(1);
        let term = Term(1);
        let mut group = vec![0; GROUP_HEADER];
        Record::Entry { stream: STREAMS[0], index, term, kind: 0, payload: &payload }
            .encode(1, &mut group);
        seal(&mut group, 1);
        group[200..].iter_mut().zip(damage).for_each(|(byte, change)| *byte ^= change);
        Segment::scan(&[vec![0; BLOCK], group].concat(), 2, CoreId(0), 0).unwrap()
    };
    assert_eq!(file_with(1000, &[0xff]).corrections, [(BLOCK + 200, b'v')]);
    assert_eq!(file_with(20_000, &[0x10]).corrections, [(BLOCK + 200, b'v')]);
    let segment = file_with(20_000, &crate::log::mend::DISGUISED);
    assert!(segment.corrections.is_empty() && segment.loose.is_empty());
}

/// The records of entries of the first stream, each with its index and its payload.
fn records(entries: &[(u64, &str)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (index, payload) in entries {
        let payload = &Bytes::copy_from_slice(payload.as_bytes());
        Record::Entry {
            stream: STREAMS[0],
            index: LogIndex(*index),
            term: Term(1),
            kind: 0,
            payload,
        }
        .encode(*index, &mut bytes);
    }
    bytes
}

/// A block with a group of segment 2, which is the oldest one in use.
fn group(number: u64, entries: &[(u64, &str)]) -> Vec<u8> {
    let mut group = [vec![0; GROUP_HEADER], records(entries)].concat();
    let header = seal(&mut group, entries.len().try_into().unwrap());
    GroupHeader { number, oldest: 2, ..header }.encode(&mut group);
    group.resize(BLOCK, 0);
    group
}

/// The payloads that a log with these blocks gives through an index. Unconfirmed ones end in `?`.
fn payloads(blocks: &[Vec<u8>], durable: u64, through: u64) -> Vec<String> {
    let mut file = [vec![0; BLOCK], blocks.concat()].concat();
    let size = file.len() as u64;
    SegmentHeader { core: 0, number: 2, epoch: 1, first_group: 3, size }.encode(&mut file[..BLOCK]);
    let path = PathBuf::from(segment_name(2));
    FILES.set(Files::from([(path.clone(), file)]));
    let mut logs = LogRemains::new(read_at);
    logs.add_log(CoreId(0), &[(path, size)], durable).unwrap();
    let text = |it: &SalvagedEntry| {
        format!("{}{}", it.entry.payload.escape_ascii(), if it.is_unconfirmed { "?" } else { "" })
    };
    let entries = logs.entries(STREAMS[0], LogIndex(0), LogIndex(through), None).unwrap();
    entries.iter().map(text).collect()
}

#[test]
fn records_in_the_rest_of_an_old_value_neither_replace_entries_nor_extend_a_sound_log() {
    let mut rest = [vec![b'v'; 100], records(&[(2, "stored"), (3, "stored")])].concat();
    rest.resize(BLOCK, b'v');
    let blocks = [group(3, &[(1, "a"), (2, "b")]), rest];
    assert_eq!(payloads(&blocks, 3, 9), ["a", "b"]);
    assert_eq!(payloads(&blocks, 4, 9), ["a", "b", "stored?"], "the log has lost its end");
    assert_eq!(payloads(&blocks, 4, 1), ["a"]);
}

#[test]
fn a_damaged_length_hides_no_later_entry() {
    for len in [300, u32::try_from(BLOCK).unwrap() + 300, 1 << 30] {
        let mut blocks = [group(3, &[(1, "a"), (2, "b")]), group(4, &[(3, "c")])];
        blocks[0][GROUP_HEADER + 1..][..4].copy_from_slice(&len.to_le_bytes());
        for group in &mut blocks {
            group[4..8].fill(0);
        }
        assert_eq!(payloads(&blocks, 4, 9), ["b?", "c"], "length {len}");
    }
}

#[test]
fn blocks_that_only_look_like_long_groups_hide_no_sound_one() {
    let mut lookalike = group(9, &[]);
    lookalike[48..52].copy_from_slice(&(50 * 4096_u32).to_le_bytes());
    let file = [vec![0; BLOCK], lookalike.repeat(100), group(3, &[(1, "a")])];
    let groups = Segment::scan(&file.concat(), 3, CoreId(0), 0).unwrap().groups;
    assert_eq!(groups.iter().map(|it| it.header.number).collect::<Vec<_>>(), [3]);
}
