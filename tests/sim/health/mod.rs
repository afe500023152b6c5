//! Failure detection: metrics, partial failures and wrong clocks.

mod clocks;
mod metrics;
mod partial_failures;
