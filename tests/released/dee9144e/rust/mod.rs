//! A program that uses every public item of `pinion_client` as `dee9144e` released it.

mod functions;
mod program;
mod types;
