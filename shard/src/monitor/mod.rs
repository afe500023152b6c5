//! The reports of a store about itself.

pub mod probes;
