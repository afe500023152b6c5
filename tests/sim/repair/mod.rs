//! Damaged, lost and stale files, and the recovery from them.

mod bad_blocks;
mod damage;
mod lost_files;
mod lost_majority;
mod scrub;
mod stale_copies;
