//! Seeded tests of the parsers: what is written is read back, and nothing else makes them panic.

use super::chunk::{self, Pair};
use super::index::{self, Chunk};
use super::manifest::{IndexEntry, Manifest, Part, Record as _, Start};
use super::names::{DataFile, IndexName};
use super::{BackupId, FormatError, Keyspace, Kind, length};
use crate::configuration::Configuration;
use crate::range::KeyRange;
use fastrand::Rng;
use pinion_types::Timestamp;
use std::collections::BTreeSet;

const SEEDS: u64 = 200;

fn id() -> BackupId {
    BackupId::at(Timestamp::from_ms(1_798_508_706_041).next())
}

fn bytes(random: &mut Rng, len_max: usize) -> Vec<u8> {
    let letters = random.u8(1..);
    (0..random.usize(..=len_max)).map(|_| random.u8(..letters)).collect()
}

fn keys(random: &mut Rng) -> BTreeSet<Vec<u8>> {
    (0..random.usize(1..20)).map(|_| bytes(random, 12)).collect()
}

fn entry_of(plain: &[u8], stored: &[u8], first_key: &[u8]) -> Chunk {
    Chunk {
        file: DataFile { backup: id(), number: 7 },
        offset: 16,
        stored_len: length(stored.len()),
        plain_len: length(plain.len()),
        crc: crc32fast::hash(stored),
        hash: blake3::hash(plain).into(),
        first_key: first_key.to_vec(),
    }
}

fn manifest() -> Manifest {
    let part = |start: &[u8], end: &[u8]| Part {
        range: KeyRange::new(start, end),
        indexes: vec![IndexEntry {
            file: IndexName(10),
            hash: vec![1; 32],
            keyspace: Keyspace::RawDefault,
            first_key: [start, b"1"].concat(),
            keys: 1,
            bytes: 10,
        }],
        ..Part::default()
    };
    Manifest {
        start: Start {
            time_ms: None,
            id: id(),
            cluster: 1,
            timestamp: 2,
            base: Some(id()),
            renew_every_ms: Some(1),
        },
        configuration: Configuration::default(),
        parts: vec![part(b"", b"m"), part(b"m", b"")],
    }
}

/// Changes one byte, or cuts the end off.
fn damage(random: &mut Rng, bytes: &[u8]) -> Vec<u8> {
    let (mut damaged, offset) = (bytes.to_vec(), random.usize(..bytes.len()));
    match random.bool() {
        true => damaged[offset] ^= random.u8(1..),
        false => damaged.truncate(offset),
    }
    damaged
}

#[test]
fn names_of_backups_are_in_the_order_of_their_timestamps() {
    assert_eq!(id().to_string(), "20261229T014506Z-0a40001");
    let mut random = Rng::with_seed(1);
    for _ in 0..1000 {
        let first = Timestamp(random.u64(..));
        let second = Timestamp(first.0.saturating_add(random.u64(..) >> random.u32(..64)));
        assert_eq!(BackupId::at(first).cmp(&BackupId::at(second)), first.cmp(&second));
        assert_eq!(BackupId::at(first).to_string().parse(), Ok(BackupId::at(first)));
    }
}

#[test]
fn chunks_are_read_back_and_damage_is_noticed() {
    for seed in 0..SEEDS {
        let random = &mut Rng::with_seed(seed);
        let keys = keys(random);
        let values: Vec<_> = keys.iter().map(|_| bytes(random, 300)).collect();
        let mut pairs = Vec::new();
        let (mut plain, mut buffer) = (Vec::new(), Vec::new());
        for (key, value) in keys.iter().zip(&values) {
            let pair = Pair { key, value, expiry_ms: random.bool().then(|| random.u64(..)) };
            pair.append_to(&mut plain);
            pairs.push(pair);
        }
        let stored = chunk::pack(&plain, &mut buffer).to_vec();
        let entry = entry_of(&plain, &stored, pairs[0].key);
        let (unpacked, mut read) = (chunk::unpack(stored.clone().into(), &entry).unwrap(), vec![]);
        chunk::decode(&unpacked, &entry.first_key, &mut read).unwrap();
        assert_eq!(read, pairs, "seed {seed}");

        let damaged = damage(random, &stored);
        let refused = chunk::unpack(damaged.clone().into(), &entry);
        assert_eq!(refused, Err(FormatError::Chunk(16)), "seed {seed}");
        let forged = entry_of(&plain, &damaged, pairs[0].key);
        if let Ok(other) = chunk::unpack(damaged.into(), &forged) {
            let mut read = Vec::new();
            let is_read = chunk::decode(&other, &entry.first_key, &mut read).is_ok();
            assert!(!is_read || read.is_sorted_by(|a, b| a.key < b.key), "seed {seed}");
        }
    }
}

#[test]
fn a_large_value_of_zeros_is_within_the_limits_of_an_index() {
    let (plain, mut buffer, mut body) = (vec![0; 1 << 20], Vec::new(), Vec::new());
    let entry = entry_of(&plain, chunk::pack(&plain, &mut buffer), b"k");
    entry.append_to(&mut body);
    assert_eq!(index::decode(&Kind::Index.seal(&body)), Ok(vec![entry]));
}

#[test]
fn indexes_are_read_back_and_damage_is_noticed() {
    for seed in 0..SEEDS {
        let random = &mut Rng::with_seed(seed);
        let chunks: Vec<_> = keys(random).iter().map(|key| entry_of(b"abc", b"a", key)).collect();
        let mut body = Vec::new();
        for chunk in &chunks {
            chunk.append_to(&mut body);
        }
        let file = Kind::Index.seal(&body);
        assert_eq!(index::decode(&file).as_ref(), Ok(&chunks), "seed {seed}");
        assert!(index::decode(&damage(random, &file)).is_err(), "seed {seed}");
        assert_ne!(index::decode(&Kind::Index.seal(&damage(random, &body))), Ok(chunks));
    }
}

#[test]
fn manifests_are_read_back_and_damage_is_noticed() {
    let file = manifest().encode();
    assert_eq!(Manifest::decode(&file, id()), Ok(manifest()));
    for seed in 0..SEEDS * 5 {
        let random = &mut Rng::with_seed(seed);
        assert!(Manifest::decode(&damage(random, &file), id()).is_err(), "seed {seed}");
        let forged = Kind::Manifest.seal(&damage(random, Kind::Manifest.open(&file).unwrap()));
        if let Ok(manifest) = Manifest::decode(&forged, id()) {
            let segments = manifest.segments(Keyspace::RawDefault);
            assert_eq!(segments.len(), manifest.indexes().count(), "seed {seed}");
        }
    }
}

#[test]
fn a_newer_format_and_another_kind_are_named() {
    let mut file = manifest().encode();
    assert_eq!(Start::decode(&file, id()), Err(FormatError::Foreign));
    file[8] = 2;
    assert_eq!(Manifest::decode(&file, id()), Err(FormatError::Version(2)));
}

#[test]
fn a_manifest_names_nothing_outside_of_its_destination() {
    let json = serde_json::to_string(&manifest()).unwrap();
    for name in ["000000000000000a.index".to_owned(), id().to_string()] {
        for path in [format!("../{name}"), format!("/{}", &name[1..]), format!("{name}/..")] {
            let forged = Kind::Manifest.seal(json.replace(&name, &path).as_bytes());
            let error = Manifest::decode(&forged, id()).unwrap_err().to_string();
            assert!(error.contains(&format!("{path:?} is not the name of")), "{error}");
        }
    }
}

#[test]
fn parts_that_overlap_are_refused() {
    let mut manifest = manifest();
    manifest.parts[0].range.end = b"n".to_vec();
    let error = Manifest::decode(&manifest.encode(), id()).unwrap_err();
    assert!(error.to_string().contains("overlap"), "{error}");
}

#[test]
fn similar_keys_give_chunks_of_the_intended_size() {
    let begins = |number: &u32| {
        let key = format!("user{number:012}");
        Pair { key: key.as_bytes(), value: &[0; 1000], expiry_ms: None }.begins_chunk(0)
    };
    let chunks = (0..32_000).filter(begins).count();
    assert!((900..1100).contains(&chunks), "{chunks} chunks");
}
