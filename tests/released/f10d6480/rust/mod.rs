//! A program that uses the public items which `f10d6480` added to those of `8dab5aec`.

mod backup;
mod functions;
mod program;
mod shard;
mod types;
