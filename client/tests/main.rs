//! The client, tested through the crate's public interface.

mod outcomes;
mod refusals;
mod tuples;
