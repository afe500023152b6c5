//! The disks and the data with which scripts/storage.sh checks a store.

use super::guest::Guest;
use super::qemu::Bus;
use anyhow::Result;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// The size of the large value that follows each batch of rows. Each fills the script's memtable,
/// and four flushes start a compaction. The NVMe disk takes 512 KiB in a request.
const LARGE_BYTES: [usize; 4] = [1_100_000, 1 << 20, 3_000_001, 1_200_000];
const BATCH_ROWS: usize = 500;

/// On how many disks the store runs.
#[derive(Clone, Copy)]
pub(super) enum Rounds {
    /// Every disk and every limit.
    All,
    /// NVMe, and virtio without fallocate.
    Quick,
    /// One round with io_uring on NVMe, and one with portable I/O on virtio.
    Backends,
}

pub(super) fn check(guest: &Guest, program: &Path, rounds: Rounds) -> Result<()> {
    fs::copy(program, guest.folder("bin")?.join("pinion"))?;
    write_data(&guest.folder("input")?)?;
    let disks = [
        guest.disk("nvme", Bus::Nvme, "ext4", None)?,
        guest.disk("virtio", Bus::Virtio, "ext4", None)?,
        guest.disk("ext3", Bus::Virtio, "ext3", None)?,
    ];
    let script = match rounds {
        Rounds::All => "storage all",
        Rounds::Quick => "storage quick",
        Rounds::Backends => "storage backends",
    };
    guest.boot(&disks, script)
}

/// Writes the large values, batches of rows that overwrite each other, and the rows that remain.
fn write_data(folder: &Path) -> Result<()> {
    let mut random = Rng::with_seed(1);
    let mut remaining = BTreeMap::new();
    for (batch, bytes) in LARGE_BYTES.into_iter().enumerate() {
        let mut large = vec![0; bytes];
        random.fill(&mut large);
        fs::write(folder.join(format!("large-{batch}")), large)?;
        let mut rows = BTreeMap::new();
        while rows.len() < BATCH_ROWS {
            let key = random.usize(..3 * BATCH_ROWS);
            let value: String = (0..random.usize(1..200)).map(|_| random.alphanumeric()).collect();
            rows.insert(key, format!("row-{key:05}\t{value}\n"));
        }
        remaining.extend(rows.clone());
        fs::write(folder.join(format!("rows-{batch}")), rows.into_values().collect::<String>())?;
    }
    Ok(fs::write(folder.join("rows"), remaining.into_values().collect::<String>())?)
}
