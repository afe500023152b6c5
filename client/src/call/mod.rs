//! What all kinds of calls share: deadlines, tries, admission and batches.

mod attempt;
mod batcher;
mod gateway;
mod leader;
mod next_region;
mod read_budget;
mod retry;
mod rights;
mod sweeps;
mod windows;

pub use batcher::{Batch, Departure, Destination, Judge, Kind, UnfinishedOperation};
pub(crate) use batcher::{Batcher, Reply, Unfinished, outcome_of_command, outcome_of_operations};
pub(crate) use gateway::{GRACE, may_pass, time_for_store};
pub(crate) use next_region::NextRegion;
pub(crate) use read_budget::{ReadBudget, ReadReservation};
pub(crate) use retry::Retry;
pub(crate) use windows::{Admitted, Beginning, NewWork, Windows};
