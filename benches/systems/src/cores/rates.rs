//! The rows of `bench cores` that measure speed.

use super::{Run, STORES};
use crate::bounds::Bound;
use crate::cluster::Builder;
use crate::cost::{Figure, P99, RATE, TIME};
use crate::load::{Load, Operation, with_retries};
use crate::rounds::{Results, System as _, Systems};
use anyhow::{Result, ensure};
use std::path::Path;

/// A store has no more cores, and `pinion bench` no more threads.
const CORES_MAX: usize = 256;
const IN_FLIGHT_PER_CORE: u32 = 256;
const CLIENT_TIME: Figure = Figure("client's us an operation", 2, |it| it.usage.client_us);

/// The processor time of pipelined gets on both machines.
pub(super) fn uring(run: &mut Run, folder: &Path) -> Result<()> {
    let (machines, load) = (["uring", "portable"], Load::single(Operation::Get, 4, 64));
    let mut systems = Systems::default();
    for io in machines {
        let stores = Builder::new(&run.pinion, STORES.into()).flags(&["--io", io]);
        systems.add(io, run.start(stores, 1, &folder.join(io))?)?;
    }
    let mut results = Results::new(run.arguments.rounds.get(), &[TIME, RATE])?;
    systems.measure(vec![load], run.arguments.seconds, &mut results)?;
    results.judge(&mut run.verdicts, load, machines, Bound::new(1.0, 0.8));
    results.print()
}

/// The rates of one store with each of these numbers of cores, under the same load for each core.
pub(super) fn by_cores(run: &Run, folder: &Path, core_counts: &[u16]) -> Result<()> {
    let mut results = Results::new(run.arguments.rounds.get(), &[RATE, TIME, CLIENT_TIME, P99])?;
    for &cores in core_counts {
        let mut filled = run.start(Builder::new(&run.pinion, 1), cores, folder)?;
        filled.client.flags.push(format!("--threads={cores}"));
        let name = if cores == 1 { "1 core".to_owned() } else { format!("{cores} cores") };
        for operation in [Operation::Get, Operation::Put] {
            let load = Load::single(operation, cores.into(), IN_FLIGHT_PER_CORE);
            let measure = |time| with_retries(|| filled.measure(load, time));
            measure(run.warmup())?;
            let row = format!("{}, {IN_FLIGHT_PER_CORE} in flight a core", operation.name());
            results.compare(row, &[(&name, run.duration())], |time, _| measure(*time))?;
        }
    }
    results.print()?;
    println!(
        "\nProcessors: {}. The client has a thread for each core, so above half of that number it \
         competes with the store.",
        processors()?
    );
    Ok(())
}

/// The processors that this process may use, up to the most cores of a store.
pub(super) fn processors() -> Result<u16> {
    Ok(std::thread::available_parallelism()?.get().min(CORES_MAX).try_into()?)
}

/// The numbers of cores that were asked for, or else powers of two and `processors`.
pub(super) fn core_counts(asked: &[u16], processors: u16) -> Result<Vec<u16>> {
    ensure!(
        asked.iter().all(|cores| *cores <= processors),
        "--cores is at most {processors} on this machine: a rate needs a processor for each core"
    );
    let usual = (1..processors).filter(|cores| cores.is_power_of_two()).chain([processors]);
    Ok(if asked.is_empty() { usual.collect() } else { asked.to_vec() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_rate_is_measured_with_more_cores_than_processors() {
        assert_eq!(core_counts(&[], 1).unwrap(), [1]);
        assert_eq!(core_counts(&[], 12).unwrap(), [1, 2, 4, 8, 12]);
        assert_eq!(core_counts(&[3], 4).unwrap(), [3]);
        assert!(core_counts(&[1, 3], 2).is_err());
    }
}
