//! Reads the files of `--key-file`. No message quotes them.

use anyhow::{Context as _, ensure};
use pinion_backup::EncryptionKey;
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_console::lines::Lines;
use pinion_console::text::name;
use std::io::{Cursor, Read as _};
use std::path::{Path, PathBuf};

/// Bytes of a key file at most.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The keys of all files, in their order.
pub(crate) fn read(paths: &[PathBuf]) -> Result<Vec<EncryptionKey>, Failure> {
    let refused = |error| {
        Failure::new(exit::USAGE, format!("{error:#}; `age-keygen -o FILE` makes a key file"))
    };
    let files: anyhow::Result<Vec<_>> = paths.iter().map(|path| read_file(path)).collect();
    Ok(files.map_err(refused)?.concat())
}

fn read_file(path: &Path) -> anyhow::Result<Vec<EncryptionKey>> {
    let given = path.to_string_lossy();
    let is_key = given.to_ascii_uppercase().contains("AGE-SECRET-KEY-")
        || given.starts_with("age1") && !given.contains('.');
    ensure!(!is_key || path.exists(), "--key-file takes the name of a file, and not a key");
    let keys = text_of(path).and_then(|text| Ok(EncryptionKey::parse_file(&text)?));
    keys.with_context(|| format!("cannot use the key file {}", name(&given)))
}

#[expect(clippy::disallowed_types, reason = "the command line reads its input; no core runs")]
fn text_of(path: &Path) -> anyhow::Result<String> {
    let (mut bytes, mut text) = (Vec::new(), String::new());
    std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= FILE_BYTES_MAX, "it has more than {FILE_BYTES_MAX} bytes");
    let mut lines = Lines::new(Cursor::new(bytes), "the file")?;
    while let Some(line) = lines.read()? {
        text.extend([&String::from_utf8_lossy(&line), "\n"]);
    }
    Ok(text)
}
