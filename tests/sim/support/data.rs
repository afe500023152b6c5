//! Keys and incompressible values.

use super::client::Client;
use super::scenario::FAMILY;
use pinion_runtime::random_u64;
use std::ops::Range;

/// Bytes that can't be compressed.
pub(crate) fn noise(len: usize) -> Vec<u8> {
    let words = (0..len.div_ceil(8)).flat_map(|_| pinion_runtime::random_u64().to_le_bytes());
    words.take(len).collect()
}

pub(crate) fn key(number: u32) -> Vec<u8> {
    format!("key{number:04}").into_bytes()
}

/// Writes values that do not compress.
pub(crate) async fn fill(client: &Client, keys: Range<u32>) {
    for number in keys {
        let value: Vec<u8> = (0..32).flat_map(|_| random_u64().to_le_bytes()).collect();
        client.put(FAMILY, &key(number), &value, None).await.unwrap();
    }
}
