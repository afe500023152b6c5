//! Starts embedded stores for a benchmark.

use crate::shared::SCRATCH;
use pinion::client::{ChangeSetting, SPLIT_BY_LOAD};
use pinion::{Embedded, Io};

/// Starts `count` stores of one core, on io_uring where it is allowed. Their regions neither split
/// by load nor move, so that all samples measure the same cluster.
pub(crate) fn start(count: usize) -> Embedded {
    let stores = Embedded::builder().stores(count).io(Io::Auto).temp_dir(SCRATCH).start().unwrap();
    for name in [SPLIT_BY_LOAD, "balance"] {
        let off = ChangeSetting { name: name.to_owned(), value: Some(0) };
        stores.client().blocking().settings(off).unwrap();
    }
    stores
}
