//! The options of this crate's commands.

pub mod bench;
pub mod export;
pub mod file;
pub mod given;
pub(crate) mod rounds;
