//! The changes that a transaction buffers, and calls that change keys without an explicit one.

mod atomic_write;
mod computed;
mod delete_range;
mod limits;
mod mutations;

pub use atomic_write::Changes;
pub(super) use computed::within;
pub(super) use limits::KEYS_MAX;
pub(crate) use limits::{Size, check_size};
pub(super) use mutations::{condition_bytes, version_after};
