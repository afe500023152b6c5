//! The options of this crate's commands.

pub mod bench;
pub mod export;
pub mod file;
pub(crate) mod rounds;
