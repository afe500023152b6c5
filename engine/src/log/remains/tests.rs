//! The reader after seeded damage to a log that the real writer has made.

use super::*;
use crate::log::chains::tests::{COUNTED, PAYLOAD_AT, SALTED, carrier, group, groups};
use crate::log::format::{GROUP_HEADER, GroupHeader, segment_name};
use crate::log::{Durability, Log, LogConfig, Record, Released};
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
fn locations(files: &Files, models: &[Model; 2]) -> BTreeMap<Vec<u8>, Vec<(PathBuf, usize)>> {
    let entries = models.iter().flat_map(|model| &model.entries);
    let mut locations: BTreeMap<_, _> =
        entries.map(|it| (it.payload[..8].to_vec(), vec![])).collect();
    for (path, bytes) in files {
        for (offset, start) in bytes.windows(8).enumerate() {
            if !matches!(start, [0, 0, 0, ..] | [b'v', b'v', b'v', ..])
                && let Some(copies) = locations.get_mut(start)
            {
                copies.push((path.clone(), offset));
            }
        }
    }
    locations
}

/// Whether a copy of a payload is in a sound group, which cannot be a part of a value: a header
/// still has its epoch.
fn is_provable(whole: &Files, files: &Files, path: &Path, at: usize, payload: &[u8]) -> bool {
    let (before, now) = (&whole[path], files.get(path).map_or(&[][..], Vec::as_slice));
    let mut starts = (0..=at / BLOCK).rev().map(|block| block * BLOCK);
    let Some(start) = starts.find(|start| before[*start..].starts_with(b"PNGR")) else {
        return false;
    };
    let Some((header, body)) = now.get(start..).and_then(GroupHeader::decode) else { return false };
    let mut segments = files.values().filter_map(|bytes| SegmentHeader::decode(bytes).ok());
    body.get(at - start - GROUP_HEADER..).is_some_and(|rest| rest.starts_with(payload))
        && segments.any(|segment| segment.epoch == header.epoch)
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
                let locations = locations(&whole, &models);
                let is_sound = |files: &Files, entry: &LogEntry| {
                    let mut copies = locations[&entry.payload[..8]].iter();
                    copies.any(|(path, at)| is_provable(&whole, files, path, *at, &entry.payload))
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

/// The payloads that a segment with these blocks gives, each cut to 6 bytes. Guessed ones end in
/// `?`, and traces of lost ones follow in brackets.
fn payloads(epoch: u64, blocks: &[Vec<u8>], durable: u64) -> Vec<String> {
    let mut file = [vec![0; BLOCK], blocks.concat()].concat();
    let size = file.len() as u64;
    SegmentHeader { core: 0, number: 2, epoch, first_group: 1, size }.encode(&mut file[..BLOCK]);
    let path = PathBuf::from(segment_name(2));
    FILES.set(Files::from([(path.clone(), file)]));
    let mut logs = LogRemains::new(read_at);
    logs.add_log(CoreId(0), &[(path, size)], durable).unwrap();
    let text = |it: &LogEntry| it.payload[..it.payload.len().min(6)].escape_ascii().to_string();
    let entries = logs.entries(STREAMS[0], LogIndex(0), LogIndex(u64::MAX), None).unwrap();
    let mark = |it: &SalvagedEntry| text(&it.entry) + if it.is_guessed { "?" } else { "" };
    let mut texts: Vec<_> = entries.iter().map(mark).collect();
    let is_lost = |index| entries.iter().all(|it| it.entry.index != index);
    logs.traces(STREAMS[0], &is_lost, &mut |it| texts.push(format!("[{}]", text(it)))).unwrap();
    texts
}

#[test]
fn a_stored_group_or_record_is_only_a_trace() {
    for epoch in [COUNTED, SALTED] {
        for padding in [0, 100] {
            let stored = [vec![b'v'; padding], groups(epoch, 2..4, "stored"), vec![b'v'; 100]];
            let mut carrier = carrier(epoch, 2, &stored.concat());
            carrier[..512].fill(0);
            let blocks = [groups(epoch, 1..2, "a"), carrier, groups(epoch, 3..4, "c")];
            // Nothing confirms the last groups of a log without a salt.
            let last = if epoch == SALTED { "c" } else { "c?" };
            assert_eq!(payloads(epoch, &blocks, 3), ["a", last, "[stored]"]);
        }
    }
}

#[test]
fn groups_in_the_rest_of_an_old_value_neither_replace_entries_nor_extend_a_sound_log() {
    for (number, mut stored) in (1..4).map(|it| (it, groups(COUNTED, it..it + 1, "stored"))) {
        let header = GroupHeader::decode(&stored).unwrap().0;
        GroupHeader { segment: 1, ..header }.encode(&mut stored);
        let blocks = [groups(COUNTED, 1..3, "own"), vec![b'v'; BLOCK], stored];
        assert_eq!(payloads(COUNTED, &blocks, 2), ["own", "own"], "group {number}");
    }
}

#[test]
fn a_damaged_group_gives_the_entries_to_which_its_records_lead() {
    let with = |damage: std::ops::Range<usize>| {
        let mut damaged = group(SALTED, 1, &[b"first", b"second", b"third"]);
        damaged[damage].fill(0xaa);
        payloads(SALTED, &[damaged, group(SALTED, 2, &[])], 2)
    };
    assert_eq!(with(0..GROUP_HEADER), ["first", "second", "third"]);
    assert_eq!(with(PAYLOAD_AT..PAYLOAD_AT + 2), ["second", "third", r"[\xaa\xaarst]"]);
    let second = PAYLOAD_AT + 5;
    assert_eq!(with(second..second + 9), ["first", "[third]"]);
}

#[test]
fn a_corrected_entry_is_a_guess_and_a_long_one_is_not_corrected() {
    let with = |len: usize, damage: &[u8]| {
        let mut damaged = group(SALTED, 1, &[&vec![b'v'; len], b"sound"]);
        damaged[200..].iter_mut().zip(damage).for_each(|(byte, change)| *byte ^= change);
        payloads(SALTED, &[damaged], 1)
    };
    assert_eq!(with(1000, &[0xff]), ["vvvvvv?", "sound"]);
    assert_eq!(with(20_000, &[0x10]), ["vvvvvv?", "sound"]);
    assert_eq!(with(20_000, &crate::log::repair::DISGUISED), ["sound", "[vvvvvv]"]);
}
