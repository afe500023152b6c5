//! Finds a key or a value that is too long before an import writes anything.
//!
//! The limits are settings, which the stores do not tell their clients. So a pair beyond the
//! default limits is tried in a compare-and-swap that expects a random value, and writes nothing.

use super::{Import, is_too_large};
use pinion_capnp::limits::RequestLimits;
use pinion_client::Cluster;
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_console::text::excerpt;
use pinion_types::ColumnFamily;
use std::hash::{BuildHasher as _, RandomState};

pub(super) async fn check(import: &Import, client: &Cluster) -> Result<(), Failure> {
    let usual = RequestLimits::default();
    let family = import.family.unwrap_or(ColumnFamily::Default);
    for (line, key, value_bytes) in &import.batches.longest {
        if key.len() <= usual.key_bytes_max && *value_bytes <= usual.value_bytes_max {
            continue;
        }
        let expected = RandomState::new().hash_one(key).to_le_bytes();
        let value = vec![0; *value_bytes];
        // The writes report any other error.
        if let Err(error) =
            client.compare_and_swap(family, key, Some(&expected), &value, None).await
            && is_too_large(&error)
        {
            let name = import.options.input.name();
            let key = excerpt(key);
            let text = format!("line {line} of {name}: key {key}: {error}; nothing was written");
            return Err(Failure::new(exit::ERROR, text));
        }
    }
    Ok(())
}
