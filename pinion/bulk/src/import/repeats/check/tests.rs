//! Repeated keys, with an index so small that most keys are in its files.

use super::*;
use clap::Parser;
use std::collections::BTreeMap;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    options: ImportOptions,
}

/// A key and a value.
type Pair = (u8, u8);

struct Listed(std::vec::IntoIter<(u64, Pair)>);

impl RecordSource for Listed {
    fn record(&mut self) -> anyhow::Result<Option<(u64, Record)>> {
        Ok(self.0.next().map(|(line, (key, value))| (line, Record::new(vec![key], vec![value]))))
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        Ok(())
    }
}

fn check(arguments: &str, directory: &std::path::Path) -> KeyCheck {
    let line = format!("import f.csv --key-field id {arguments}");
    let command = Command::parse_from(line.split_whitespace());
    let check = KeyCheck::new(&command.options).unwrap();
    check.0.borrow_mut().index = Index::new(directory.into(), 8);
    check
}

/// The pairs that one reading lets pass.
fn read(check: &KeyCheck, pairs: &[Pair]) -> Result<Vec<Pair>, String> {
    let lines: Vec<_> = (1..).zip(pairs.iter().copied()).collect();
    let mut records = check.wrap(Box::new(Listed(lines.into_iter())));
    std::iter::from_fn(|| records.record().transpose())
        .map(|found| found.map(|(_, record)| (record.key[0], record.value[0])))
        .collect::<Result<_, _>>()
        .map_err(|error| error.to_string())
}

#[test]
fn different_rows_are_refused_unless_an_option_names_the_winner() {
    let directory = tempfile::tempdir().unwrap();
    for seed in 0..40 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut pairs: Vec<Pair> = (0..150).map(|_| (random.u8(..100), 0)).collect();
        for value in 0..random.u8(..4) {
            pairs[random.usize(..150)].1 = value + 1;
        }
        let first: BTreeMap<_, _> = pairs.iter().rev().copied().collect();
        let last: BTreeMap<_, _> = pairs.iter().copied().collect();
        let of = |winners: &BTreeMap<u8, u8>| {
            Ok(pairs.iter().copied().filter(|(key, value)| winners[key] == *value).collect())
        };

        let strict = read(&check("", directory.path()), &pairs);
        if let Some(later) = pairs.iter().position(|(key, value)| first[key] != *value) {
            let earlier = pairs.iter().position(|pair| pair.0 == pairs[later].0).unwrap();
            let lines = format!("line {} and line {} of f.csv", earlier + 1, later + 1);
            assert!(strict.unwrap_err().starts_with(&lines), "seed {seed}");
        } else {
            assert_eq!(strict, Ok(pairs.clone()), "seed {seed}");
        }

        let keys = check("--repeated-keys first", directory.path());
        for _ in 0..2 {
            assert_eq!(read(&keys, &pairs), of(&first), "seed {seed}");
            assert_eq!(keys.repeated(), (pairs.len() - first.len()) as u64, "seed {seed}");
        }

        let keys = check("--repeated-keys last --existing keep", directory.path());
        read(&keys, &pairs).unwrap();
        assert!(keys.ensure_decidable().is_err());
        assert_eq!(read(&keys, &pairs), of(&last), "seed {seed}");
        keys.ensure_decidable().unwrap();
    }
}

#[test]
fn a_resumed_import_compares_with_the_rows_before_its_first_line() {
    let directory = tempfile::tempdir().unwrap();
    let pairs = [(1, 0), (1, 1), (2, 0), (2, 1), (3, 0)];
    let error = read(&check("--from-line 4", directory.path()), &pairs).unwrap_err();
    assert!(error.starts_with("line 3 and line 4 of"), "{error}");
    read(&check("--from-line 5", directory.path()), &pairs).unwrap();
}

#[test]
fn a_temporary_directory_that_takes_no_file_is_named_once_it_is_needed() {
    let directory = tempfile::tempdir().unwrap();
    let missing = directory.path().join("missing");
    let pairs: Vec<Pair> = (0..20).map(|key| (key, 0)).collect();
    read(&check("", &missing), &pairs[..7]).unwrap();
    let error = read(&check("", &missing), &pairs).unwrap_err();
    assert!(error.contains("missing") && error.contains("TMPDIR"), "{error}");
}
