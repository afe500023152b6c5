//! The work that stores do for one operation, under the loads of the benchmarks.
//!
//! Counts have no noise, so each has a bound. `--nocapture` prints them, and `PINION_SIM_SITES=11`
//! adds the functions that allocate.

mod admission;
mod atomic_writes;
mod bed;
mod busy_keys;
mod cold;
mod cores;
mod frames;
mod loads;
mod locks;
mod offered;
mod overload;
mod pause;
mod programs;
mod rare_reads;
mod raw;
mod scans;
mod silence;
mod sweep;
mod transfers;
mod watches;
