//! The client, tested through the crate's public interface, and the layout of its sources.

mod layers;
mod outcomes;
mod refusals;
mod tuples;
