//! A program that uses the public items which `4b7f6818` added to those of `f10d6480`. All new
//! items of `pinion_shard` are hidden.

mod backup;
mod client;
mod embedded;
mod program;
