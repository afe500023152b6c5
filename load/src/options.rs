//! The options of this crate's commands.

pub mod bench;
mod count;
pub mod export;
pub mod file;
pub(crate) mod rounds;
