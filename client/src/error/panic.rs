//! Turns a panic into the error of one call.

use super::Error;
use futures_util::FutureExt as _;
use std::future::Future;
use std::panic::AssertUnwindSafe;

/// Turns a panic of one call into its error, so that the client's thread goes on.
pub(crate) fn catch_panic<T>(
    call: impl Future<Output = Result<T, Error>>,
) -> impl Future<Output = Result<T, Error>> {
    // For the cluster's state, a panic in a caller's closure is the same as a dropped future.
    AssertUnwindSafe(call).catch_unwind().map(|caught| {
        caught.unwrap_or_else(|panic| {
            let formatted = panic.downcast_ref::<String>().map(String::as_str);
            let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
            Err(Error::Panicked(message.unwrap_or("no message").to_owned()))
        })
    })
}
