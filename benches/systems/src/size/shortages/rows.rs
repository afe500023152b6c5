//! The rows of the table.

use super::files::{self, Disk};
use super::{Row, ShortageBed, abuse};
use crate::cgroup::MemoryLimit;
use crate::load::Client;
use crate::{setup, shell};
use anyhow::Result;
use std::any::Any;
use std::path::Path;

const IDLE: usize = 5000;
const HALF_OPEN: usize = 1000;
/// File descriptors that a store may have besides those that it has.
const SPARE_FILES: usize = 100;
/// How much more than the store can bear is sent.
const OVERLOAD: f64 = 10.0;

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "full-disk",
        what: "the disk of one of three stores is full",
        stores: 3,
        refuses_puts: false,
        settings: "",
        begin: |shortage| Ok(Box::new(shortage.disks[0].fill()?)),
    },
    Row {
        name: "full-disks",
        what: "the disks of all three stores are full",
        stores: 3,
        refuses_puts: true,
        settings: "",
        begin: |shortage| {
            Ok(Box::new(shortage.disks.iter().map(Disk::fill).collect::<Result<Vec<_>>>()?))
        },
    },
    Row {
        name: "slow-disk",
        what: "the disk of one of three stores writes 1 MB a second",
        stores: 3,
        refuses_puts: false,
        settings: "",
        begin: |shortage| Ok(Box::new(shortage.disks[0].slow_down()?)),
    },
    Row {
        name: "descriptors",
        what: "no file descriptor is left",
        stores: 1,
        refuses_puts: false,
        settings: "",
        begin: no_descriptors,
    },
    Row {
        name: "memory-limit",
        what: "the kernel allows 1.2 times the budget, and three times as much is loaded",
        stores: 1,
        refuses_puts: false,
        settings: "",
        begin: memory_limit,
    },
    Row {
        name: "connections",
        what: "5,000 idle connections, and 1,000 whose other end is gone",
        stores: 1,
        refuses_puts: false,
        settings: "",
        begin: |shortage| {
            let address = &shortage.bed.cluster.addresses[0];
            abuse::half_open(address, HALF_OPEN)?;
            Ok(Box::new(abuse::idle(address, IDLE)?))
        },
    },
    Row {
        name: "unread",
        what: "callers that ask for much and read no answer",
        stores: 1,
        refuses_puts: false,
        settings: "",
        begin: |shortage| {
            let many = "get --no-load --connections 50 --depth 100 --batch 1000";
            Ok(Box::new(abuse::stop_reading(&shortage.bench(many)?)?))
        },
    },
    Row {
        name: "overload",
        what: "10 times as many calls as the store can answer",
        stores: 1,
        refuses_puts: false,
        settings: "",
        begin: overload,
    },
    Row {
        name: "table-bits",
        what: "bits are flipped in the tables of one of three stores",
        stores: 3,
        refuses_puts: false,
        // So small that the records are in tables.
        settings: "[tree]\nmemtable_size = \"64K\"\n",
        begin: |shortage| damaged(shortage, ".sst", 1),
    },
    Row {
        name: "log-bits",
        what: "bits are flipped in the log of one of three stores",
        stores: 3,
        refuses_puts: false,
        settings: "",
        begin: |shortage| damaged(shortage, ".log", 10),
    },
];

/// The disks that the stores of a row have to themselves.
pub(super) fn disks_of(row: &str, home: &Path) -> Result<Vec<Disk>> {
    Ok(match row {
        "full-disk" => vec![Disk::small(home, 2)?],
        "full-disks" => (0..3).map(|store| Disk::small(home, store)).collect::<Result<_>>()?,
        "slow-disk" => {
            setup::debian(&["fuse3", "libnbd-bin", "nbdkit"])?;
            vec![Disk::slowable(home, 2)?]
        }
        _ => Vec::new(),
    })
}

fn no_descriptors(shortage: &mut ShortageBed) -> Result<Box<dyn Any>> {
    let (server, address) = (&shortage.bed.cluster.servers[0], &shortage.bed.cluster.addresses[0]);
    let open = std::fs::read_dir(format!("/proc/{}/fd", server.id()))?.count();
    let limit = format!("--nofile={}", open + SPARE_FILES);
    let process = server.id().to_string();
    shell::output(&mut shell::command("prlimit", ["--pid", &process, &limit]))?;
    Ok(Box::new(abuse::idle(address, 4 * SPARE_FILES)?))
}

fn memory_limit(shortage: &mut ShortageBed) -> Result<Box<dyn Any>> {
    const VALUE_BYTES: u16 = 1000;
    let (cluster, budget) = (&shortage.bed.cluster, u64::from(shortage.bed.shape.memory_mib) << 20);
    let limit = MemoryLimit::set(cluster.servers[0].id(), budget / 10 * 12)?;
    let client = cluster.client(&shortage.bed.run.pinion, 3 * budget / u64::from(VALUE_BYTES));
    let client = Client { value_bytes: VALUE_BYTES.into(), ..client };
    let load = client.command("raw --workload load --connections 10")?;
    Ok(Box::new((abuse::keep_running(&load)?, limit)))
}

fn overload(shortage: &mut ShortageBed) -> Result<Box<dyn Any>> {
    let many = "a --no-load --connections 50 --depth 16";
    let rate = OVERLOAD * abuse::rate(&shortage.bench(&format!("{many} --duration 3s"))?)?;
    let open = shortage.bench(&format!("{many} --duration 1h --rate {rate:.0}"))?;
    Ok(Box::new(abuse::keep_running(&open)?))
}

/// The last store stops, its files are damaged, and it starts again.
fn damaged(shortage: &mut ShortageBed, end: &str, one_in: usize) -> Result<Box<dyn Any>> {
    let last = shortage.bed.cluster.servers.len() - 1;
    shortage.bed.cluster.servers[last].kill()?;
    files::flip_bits(&shortage.bed.directory(last), end, one_in)?;
    shortage.bed.start_again(last)?;
    Ok(Box::new(()))
}
