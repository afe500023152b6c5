//! A program that uses the public items which `d930cb9d` added to those of `4b7f6818`.

mod client;
mod modules;
mod program;
mod security;
mod tuples;
