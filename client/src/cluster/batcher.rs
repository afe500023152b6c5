//! The client's batches, as a store's gateway uses them for the calls that it forwards.

pub use crate::call::{Batch, Departure, Destination, Judge, Kind, UnfinishedOperation};
pub use crate::routing::Entry;
