//! The transaction protocol, tested through the crate's public interface.

mod course;
mod explorer;
mod model;
mod rules;
mod values;
