//! The consensus core, tested through the crate's public interface.

mod course;
mod elections;
mod explorer;
mod goldens;
mod hostile;
mod refusals;
mod single_voter;
mod storage;
