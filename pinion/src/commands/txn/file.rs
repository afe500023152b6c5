//! Reads the file of `pinion txn run`.

use super::Step;
use anyhow::{bail, ensure};
use pinion_bulk::options::file::{ExtraCells, FileArguments};
use pinion_bulk::rows::{EXTRA_CELLS, Rows};
use pinion_client::Operation;
use pinion_console::failure::warn;
use pinion_console::text::{Notation, excerpt};
use pinion_types::map::HashSet;

/// The steps of a transaction's file.
pub(super) fn read(input: &FileArguments, notation: Notation) -> anyhow::Result<Vec<Step>> {
    let mut rows = Rows::of_steps(input.open()?, input, notation)?;
    let is_comment = |line: &[u8]| matches!(line.trim_ascii_start(), [] | [b'#', ..]);
    let (mut steps, mut keys, mut padded) = (Vec::new(), HashSet::default(), Vec::new());
    while let Some(step) = rows.read(is_comment, |rows, cells| {
        let step = read_step(rows, cells, input.extra_cells)?;
        keys.insert(cells[1].clone());
        if matches!(step, Step::Absent(_)) && cells[1].ends_with(b" ") {
            padded.push((rows.line, cells[1].clone()));
        }
        Ok(step)
    })? {
        steps.push(step);
    }
    // An unseen space at the end of the line would make `absent` hold, and protect nothing.
    if let Some((line, key)) = padded.iter().find(|(_, key)| keys.contains(key.trim_ascii_end())) {
        bail!(
            "line {line} of {}: the key {} ends with a space, and another line has it without; \
             remove the space, or write it as `\\x20`",
            input.name(),
            excerpt(key)
        );
    }
    rows.settled()?;
    if steps.is_empty() {
        warn(format_args!("{} has no steps; nothing is changed", input.name()));
    }
    Ok(steps)
}

fn read_step(rows: &mut Rows, row: &[Vec<u8>], extra: Option<ExtraCells>) -> anyhow::Result<Step> {
    type Make = fn(Vec<u8>, Vec<u8>) -> anyhow::Result<Step>;
    let (word, cells) = (row[0].to_ascii_lowercase(), &row[1..]);
    let (count, make): (usize, Make) = match (word.trim_ascii(), cells) {
        (b"put", [_, _, ..]) => (2, |key, value| Ok(Step::Put(key, value))),
        (b"equals", [_, _, ..]) => (2, |key, value| Ok(Step::Equals(key, value))),
        (b"delete", [_, ..]) => (1, |key, _| Ok(Step::Delete(key))),
        (b"exists", [_, ..]) => (1, |key, _| Ok(Step::Exists(key))),
        (b"absent", [_, ..]) => (1, |key, _| Ok(Step::Absent(key))),
        (b"add", [_, _, ..]) => (2, |key, text| with_number(key, &text, Operation::add)),
        (b"max", [_, _, ..]) => (2, |key, text| with_number(key, &text, Operation::max)),
        (b"min", [_, _, ..]) => (2, |key, text| with_number(key, &text, Operation::min)),
        (b"append", [_, _, ..]) => (2, |key, end| Ok(Step::Compute(key, Operation::append(&end)))),
        _ => bail!(
            "expected `put KEY VALUE`, `delete KEY`, `exists KEY`, `absent KEY` or `equals KEY \
             VALUE`, or else `add`, `max`, `min` or `append` with a key and a value, separated by \
             tabs{}",
            rows.advice(row)
        ),
    };
    let cells = match extra {
        Some(ExtraCells::Keep) if count == 2 => cells,
        Some(ExtraCells::Ignore) => &cells[..count],
        _ => {
            // A spreadsheet fills short rows up with empty cells.
            ensure!(cells[count..].iter().all(|cell| cell.trim_ascii().is_empty()), EXTRA_CELLS);
            &cells[..count]
        }
    };
    let value = match word.trim_ascii() {
        _ if count == 1 => Vec::new(),
        // A number is decimal with `--hex` too, as it is in `pinion txn add`.
        b"add" | b"max" | b"min" => cells[1..].join(&b'\t'),
        _ => rows.value(&cells[1..])?,
    };
    make(rows.key(&cells[0])?, value)
}

fn with_number(key: Vec<u8>, text: &[u8], operation: fn(i64) -> Operation) -> anyhow::Result<Step> {
    match str::from_utf8(text.trim_ascii()).ok().and_then(|text| text.parse().ok()) {
        Some(number) => Ok(Step::Compute(key, operation(number))),
        None => bail!("{} is not a whole number of 64 bits, such as 1500 or -3", excerpt(text)),
    }
}
