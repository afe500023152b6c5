//! Settings, directories, keys, values and the clock that several benchmarks share.

use criterion::Criterion;
use criterion::measurement::{Measurement, ValueFormatter, WallTime};
use std::time::Duration;
use tempfile::TempDir;

/// Half of criterion's default time, so that all benchmarks together take a few minutes. The
/// command line overrides it.
pub(crate) fn settings() -> Criterion {
    Criterion::default()
        .warm_up_time(Duration::from_secs(1))
        .measurement_time(Duration::from_secs(3))
        .sample_size(50)
}

/// Where benchmarks keep their files. `/tmp` may be in memory, where a sync costs nothing.
pub(crate) const SCRATCH: &str = env!("CARGO_TARGET_TMPDIR");

/// A new directory, which is removed when this is dropped.
pub(crate) fn scratch() -> TempDir {
    TempDir::with_prefix_in("bench-", SCRATCH).unwrap()
}

pub(crate) fn key(number: u64) -> [u8; 18] {
    let mut key = *b"\0rk000000000000000";
    let mut rest = number;
    for digit in key[3..].iter_mut().rev() {
        *digit = b"0123456789"[usize::try_from(rest % 10).unwrap()];
        rest /= 10;
    }
    key
}

/// Numbers without order, the same in every run.
pub(crate) fn scattered(number: u64) -> u64 {
    let mixed = (number ^ 0x5851_f42d_4c95_7f2d).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 11
}

/// 100 bytes, half of them random.
pub(crate) fn value(number: u64) -> [u8; 100] {
    let mut value = [0; 100];
    for (index, word) in value[..48].as_chunks_mut::<8>().0.iter_mut().enumerate() {
        *word = scattered(number * 8 + index as u64).to_le_bytes();
    }
    value
}

/// Processor time of this thread, in nanoseconds.
pub(crate) struct ProcessorTime;

impl Measurement for ProcessorTime {
    type Intermediate = u64;
    type Value = u64;

    fn start(&self) -> u64 {
        u64::try_from(pinion_runtime::processor_time().as_nanos()).unwrap()
    }

    fn end(&self, start: u64) -> u64 {
        self.start() - start
    }

    fn add(&self, one: &u64, other: &u64) -> u64 {
        one + other
    }

    fn zero(&self) -> u64 {
        0
    }

    fn to_f64(&self, value: &u64) -> f64 {
        f64::from(u32::try_from(value / 1000).unwrap()) * 1000.0
            + f64::from(u32::try_from(value % 1000).unwrap())
    }

    fn formatter(&self) -> &dyn ValueFormatter {
        WallTime.formatter()
    }
}
