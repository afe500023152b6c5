//! What the tasks share with benches/systems: installing, building and running programs.

pub mod orphans;
pub mod setup;
pub mod shell;
pub mod workspace;
