//! The main table of `bench size`: a load, cold gets, paced overwrites and a restart.

use super::bed::{Shape, TestBed, TotalUsage, printed_by};
use super::{KEYS_IN_A_GB, PAIR_BYTES, Run, SMALL_KEYS, peers};
use crate::bounds::Bound;
use crate::cost::Cost;
use crate::load::Interface;
use crate::usage::disk_bytes;
use anyhow::Result;
use pinion_harness::figures::figure;

/// The bound of failed calls, missing keys and snapshots.
pub(super) const ZERO: Bound = Bound::new(0.0, 0.0);
const SLOWEST_SECONDS: Bound = Bound::new(1.0, 0.25).exact();
/// The processor time for a key of the large load, over that of the small one.
const LOAD_GROWTH: Bound = Bound::new(1.4, 1.1);
/// A transactional batch costs more for each region that it spans. So the small and the large load
/// both begin with enough regions for the large one, and differ only in their size.
const TXN_REGIONS: usize = 48;

/// Bounds of cold raw gets on one store.
#[derive(Clone, Copy)]
pub(super) struct GetBounds {
    present_reads: Bound,
    absent_reads: Bound,
    time_over_fio: Bound,
}

/// With 4 GB.
const GET_FLOORS: GetBounds = GetBounds {
    present_reads: Bound::floor(1.2).exact(),
    absent_reads: Bound::floor(0.1).exact(),
    time_over_fio: Bound::floor(2.5),
};
/// With 7.2 GB.
const GET_AIMS: GetBounds = GetBounds {
    present_reads: Bound::aim(1.2),
    absent_reads: Bound::aim(0.1),
    time_over_fio: Bound::aim(1.5),
};

pub(super) const FULL_SPEED: &str = "--batch 250 --connections 4 --depth 4";
/// Keys a second of paced overwrites.
const PACE: u32 = 30_000;
/// Practically none of so many records exists, and their keys lie between those that do.
const ABSENT_RECORDS: u64 = 1 << 40;

pub(super) fn title(interface: Interface, stores: u8) -> String {
    format!("{} on {stores} store{}", interface.name(), if stores == 1 { "" } else { "s" })
}

/// Measures a small and a large set of keys, and returns the stores with the large one.
pub(super) fn small_and_large<'a>(
    run: &'a Run<'a>,
    interface: Interface,
    stores: u8,
    keys: u32,
) -> Result<TestBed<'a>> {
    for _ in 1..run.arguments.load_rounds.get() {
        for keys in [SMALL_KEYS, keys] {
            loaded(run, interface, stores, keys)?;
        }
    }
    let time = |bed: &TestBed| run.sheet.median(&bed.column, "load: processor us a key");
    let small = time(&after_load(loaded(run, interface, stores, SMALL_KEYS)?, None)?);
    let large = loaded(run, interface, stores, keys)?;
    large.judge("load: processor time / the small load's", time(&large) / small, LOAD_GROWTH);
    after_load(large, (interface == Interface::Raw && stores == 1).then_some(GET_AIMS))
}

pub(super) fn reads(run: &Run) -> Result<()> {
    after_load(loaded(run, Interface::Raw, 1, 4 * KEYS_IN_A_GB)?, Some(GET_FLOORS)).map(drop)
}

/// Starts stores, and measures their load.
pub(super) fn loaded<'a>(
    run: &'a Run<'a>,
    interface: Interface,
    stores: u8,
    keys: u32,
) -> Result<TestBed<'a>> {
    let regions = if interface == Interface::Txn { TXN_REGIONS } else { 1 };
    let shape = Shape { interface, stores, regions, ..Shape::of(keys) };
    let bed = TestBed::start(run, &title(interface, stores), shape)?;
    write(&bed, "load", &format!("load {FULL_SPEED}"), [SLOWEST_SECONDS, Bound::NONE])?;
    Ok(bed)
}

fn after_load(mut bed: TestBed<'_>, bounds: Option<GetBounds>) -> Result<TestBed<'_>> {
    gets(&bed, "get", bounds)?;
    overwrite(&bed, bed.shape.keys / 50, Bound::NONE)?;
    for store in 0..bed.shape.stores.into() {
        bed.stop(store)?;
        let seconds = bed.start_again(store)?;
        bed.note("restart: seconds until ready", seconds);
        bed.wait_until_whole()?;
    }
    bed.wait_until_idle()?;
    gets(&bed, "get after the restart", bounds)?;
    bed.judge_memory()?;
    Ok(bed)
}

/// Overwrites so many random keys at a fixed pace.
pub(super) fn overwrite(bed: &TestBed, keys: u32, written: Bound) -> Result<()> {
    let pace = format!("--rate {PACE} --duration {}s", keys.div_ceil(PACE).max(1));
    write(bed, "paced overwrites", &format!("put {FULL_SPEED} {pace}"), [Bound::NONE, written])
}

/// Measures a workload that writes, with the compactions that it leaves behind. Bytes include the
/// log, and are those of one store; processor time is that of all stores.
pub(super) fn write(bed: &TestBed, phase: &str, workload: &str, bounds: [Bound; 2]) -> Result<()> {
    let [slowest, written] = bounds;
    let (keys, used) = bed.using(|| {
        let printed = bed.bench(workload)?;
        judge_calls(bed, phase, &printed, slowest)?;
        bed.wait_until_idle()?;
        figure(&printed, "/operations")
    })?;
    let (stores, bytes) = (f64::from(bed.shape.stores), bed.shape.bytes());
    let amplification = used.written_bytes / stores / (keys * f64::from(PAIR_BYTES));
    for (name, value, bound) in [
        ("processor us a key", used.processor_us / keys, Bound::NONE),
        ("bytes written for a byte", amplification, written),
        ("bytes kept for a byte", disk_bytes(bed.folder.path())? / stores / bytes, Bound::NONE),
        ("bytes of tables for a byte", bed.table_bytes()? / bytes, Bound::NONE),
        ("resident at most, MiB", bed.resident_mib()?, Bound::NONE),
        ("regions", bed.metric(0, "pinion_regions")?, Bound::NONE),
    ] {
        bed.judge(&format!("{phase}: {name}"), value, bound);
    }
    Ok(())
}

/// Notes what the callers saw.
pub(super) fn judge_calls(bed: &TestBed, phase: &str, printed: &str, slowest: Bound) -> Result<()> {
    let cost = Cost::parse(printed)?;
    bed.judge(&format!("{phase}: failed calls"), figure(printed, "/errors")?, ZERO);
    bed.judge(&format!("{phase}: the slowest call, s"), cost.max_us / 1e6, slowest);
    bed.note(&format!("{phase}: keys a second"), cost.rate);
    Ok(())
}

/// Measures uniform gets, 32 in flight. Those with bounds take several turns with fio.
pub(super) fn gets(bed: &TestBed, phase: &str, bounds: Option<GetBounds>) -> Result<()> {
    let workload = format!("get --connections 4 --depth 8 --duration {:?}", bed.run.duration());
    let (mut failed, keys) = (0.0, u64::from(bed.shape.keys));
    let mut measure = |records| -> Result<(f64, TotalUsage)> {
        let (printed, used) = bed.using(|| printed_by(bed.spawn(records, &workload)?))?;
        failed += figure(&printed, "/errors")?;
        if records == keys {
            failed += figure(&printed, "/not_found")?;
        }
        Ok((figure(&printed, "/operations")?, used))
    };
    let name = |figure: &str| format!("{phase}: {figure}");
    let (time, fio_time) = (name("processor us"), name("processor us of fio's read"));
    // The first run fills the caches.
    measure(keys)?;
    let (mut all_gets, mut reads, mut bytes) = (0.0, 0.0, 0.0);
    let fio = bounds.map(|_| peers::Fio::new(bed.run)).transpose()?;
    for _ in 0..bounds.map_or(1, |_| bed.run.arguments.rounds.get()) {
        let (gets, used) = measure(keys)?;
        (all_gets, reads, bytes) = (all_gets + gets, reads + used.reads, bytes + used.read_bytes);
        bed.note(&time, used.processor_us / gets);
        if let Some(fio) = &fio {
            bed.note(&fio_time, fio.read_us(bed.run)?);
        }
    }
    let (absent_gets, absent) = measure(ABSENT_RECORDS)?;
    let [of_present, of_absent] =
        bounds.map_or([Bound::NONE; 2], |bounds| [bounds.present_reads, bounds.absent_reads]);
    bed.judge(&name("failed or not found"), failed, ZERO);
    bed.note(&name("bytes read"), bytes / all_gets);
    bed.judge(&name("disk reads"), reads / all_gets, of_present);
    bed.note(&name("bytes read, absent key"), absent.read_bytes / absent_gets);
    bed.judge(&name("disk reads, absent key"), absent.reads / absent_gets, of_absent);
    if let Some(bounds) = bounds {
        let [ours, fio] = [time, fio_time].map(|figure| bed.run.sheet.median(&bed.column, &figure));
        bed.judge(&name("processor time / fio's"), ours / fio, bounds.time_over_fio);
    }
    Ok(())
}
