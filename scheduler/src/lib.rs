//! The rules of the scheduler: it issues timestamps, says which versions of keys may be removed,
//! and decides which stores keep and lead each region. Its driver, in the store that leads the
//! system region, hands in what the stores report and the present time, makes durable what has to
//! be, and passes the steps on.
//!
//! The crate does no input or output, reads no clock and draws no random numbers. Time is an
//! argument: monotonic, since any moment before. Among equal choices the lowest id wins, so a test
//! can repeat every decision.
//!
//! Timestamps:
//! - `tso`: the timestamp oracle;
//! - `steady_clock`: the time by which it issues;
//! - [`timekeeper`]: how far it believes the wall clocks; [`timeline`]: how old a timestamp is;
//! - [`spans`]: which timestamps belong to the cluster's history;
//! - [`holds`]: the barriers with which users keep their snapshots;
//! - [`safe_points`]: which transactions are still served, and which versions may be removed;
//! - `clean_ranges`: where no older transaction is left.
//!
//! Expiry:
//! - [`cluster_time`]: the time by which raw keys expire, and which clocks are far off.
//!
//! Placement:
//! - [`view`]: what is known of stores and regions;
//! - [`plan`]: what has to change, and why;
//! - [`load`]: the load of regions, splits by load, and the core of each region;
//! - [`border`]: where a region is split;
//! - [`merge`]: which regions become one;
//! - [`operator`]: changes that are under way;
//! - `placement`: the steps from one placement to another;
//! - [`settings`]: what an administrator can set; [`rules`]: the same for ranges of keys.
//!
//! This crate is internal to Pinion. Its interface is unstable, and may change in any release. Only
//! the items that `pinion-client` re-exports are stable.

pub mod border;
mod clean_ranges;
pub mod cluster_time;
pub mod holds;
pub mod load;
pub mod merge;
pub mod operator;
mod placement;
pub mod plan;
pub mod rules;
pub mod safe_points;
pub mod settings;
pub mod spans;
mod steady_clock;
pub mod timekeeper;
pub mod timeline;
mod tso;
pub mod view;

#[cfg(test)]
mod inherited;
#[cfg(test)]
mod model;

pub use clean_ranges::CleanRanges;
pub use operator::{Operator, Step};
pub use placement::{Placement, StepKind};
pub use rules::Rule;
pub use safe_points::SafePoints;
pub use settings::Settings;
pub use steady_clock::WallClocks;
pub use tso::TimestampOracle;
pub use view::{ClusterView, Heartbeat, HeartbeatReply};
