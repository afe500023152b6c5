//! Rust programs written for earlier releases. They must compile and run unchanged; see
//! docs/compatibility.md. They are part of the test binary `commands`.

#[macro_use]
mod uses;

#[path = "4adc09a/client.rs"]
mod release_4adc09a;
#[path = "4b7f6818/rust/mod.rs"]
mod release_4b7f6818;
#[path = "8dab5aec/rust/mod.rs"]
mod release_8dab5aec;
#[path = "d930cb9d/rust/mod.rs"]
mod release_d930cb9d;
#[path = "dee9144e/rust/mod.rs"]
mod release_dee9144e;
#[path = "f10d6480/rust/mod.rs"]
mod release_f10d6480;
