//! Splits, merges, and moves of regions between cores.

mod core_moves;
mod merges;
mod split_check;
mod split_waits;
mod splits;
