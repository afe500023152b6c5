//! The live view of a cluster, which the page of the status port and `pinion top` show.
//!
//! - [`model`]: what a view holds;
//! - [`observer`]: asks the stores, and makes a view each second;
//! - [`round`]: the question for load, and [`survey`]: the slower ones about regions and health;
//! - [`summary`]: the answers of a survey;
//! - [`layout`]: stores and regions from their answers;
//! - [`calls`]: rates and percentiles from the stores' counters;
//! - [`transactions`]: the same for transactions, and their contended keys;
//! - [`clients`]: the busiest connections;
//! - [`history`], [`heat`]: the last minutes;
//! - [`keys`]: the only way for a key into a view.

mod calls;
mod clients;
mod heat;
mod history;
mod keys;
mod layout;
pub mod model;
mod observer;
mod round;
mod summary;
mod survey;
mod transactions;

pub use history::History;
pub(crate) use history::WINDOW;
pub use keys::Keys;
pub use observer::Observer;
pub use summary::Summary;
