//! A batch's operations in one piece of memory: two allocations for the whole list.

use crate::{RawCall, Refusal};
use pinion_types::ColumnFamily;
use std::fmt;
use std::time::Duration;

/// The shortest time to live that the wire can carry.
const TTL_MIN: Duration = Duration::from_millis(1);

/// One operation of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation<'a> {
    /// The namespace.
    pub family: ColumnFamily,
    /// The key.
    pub key: &'a [u8],
    /// What to do with the key.
    pub kind: OperationKind<'a>,
}

impl Operation<'_> {
    /// Bytes of the key and the value.
    #[inline]
    pub fn size_bytes(&self) -> usize {
        let value = if let OperationKind::Put { value, .. } = self.kind { value } else { &[] };
        self.key.len() + value.len()
    }

    /// Copies it to a call of its own.
    pub fn to_call(self) -> RawCall {
        let Self { family, key, kind } = self;
        let key = key.to_vec();
        match kind {
            OperationKind::Get => RawCall::Get { family, key },
            OperationKind::Delete => RawCall::Delete { family, key },
            OperationKind::Put { value, ttl } => {
                RawCall::Put { family, key, value: value.to_vec(), ttl }
            }
        }
    }
}

/// What an operation does with its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationKind<'a> {
    /// Reads it. Result: `Value` or `NotFound`.
    Get,
    /// Writes it. Result: `Done`.
    Put {
        /// The value.
        value: &'a [u8],
        /// How long the key lives; `None` is for ever.
        ttl: Option<Duration>,
    },
    /// Removes it. Result: `Done`.
    Delete,
}

/// A list of operations.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Operations {
    /// Key and value of each, one after the other.
    bytes: Vec<u8>,
    items: Vec<PackedOperation>,
    has_short_ttl: bool,
}

/// Where an operation's bytes end; they begin where the one before it ends.
#[derive(Clone, Copy, PartialEq, Eq)]
struct PackedOperation {
    key_end: u32,
    end: u32,
    family: ColumnFamily,
    kind: PackedKind,
    /// 0 for none.
    ttl_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PackedKind {
    Get,
    Put,
    Delete,
}

impl Operations {
    /// An empty list with capacity for `count` operations with `bytes` bytes of keys and values.
    pub fn with_capacity(count: usize, bytes: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(bytes),
            items: Vec::with_capacity(count),
            has_short_ttl: false,
        }
    }

    /// Appends a read.
    pub fn get(&mut self, family: ColumnFamily, key: &[u8]) {
        self.push(Operation { family, key, kind: OperationKind::Get });
    }

    /// Appends a write.
    pub fn put(&mut self, family: ColumnFamily, key: &[u8], value: &[u8], ttl: Option<Duration>) {
        self.push(Operation { family, key, kind: OperationKind::Put { value, ttl } });
    }

    /// Appends a removal.
    pub fn delete(&mut self, family: ColumnFamily, key: &[u8]) {
        self.push(Operation { family, key, kind: OperationKind::Delete });
    }

    /// Appends an operation. A time to live counts whole milliseconds. The client refuses a list
    /// with a shorter one.
    ///
    /// # Panics
    /// When the list's keys and values come to 4 GiB; what came by wire is far below.
    #[inline]
    pub fn push(&mut self, operation: Operation<'_>) {
        let Operation { family, key, kind } = operation;
        self.bytes.extend_from_slice(key);
        let key_end = self.position();
        let (kind, ttl_ms) = match kind {
            OperationKind::Get => (PackedKind::Get, 0),
            OperationKind::Delete => (PackedKind::Delete, 0),
            OperationKind::Put { value, ttl } => {
                self.bytes.extend_from_slice(value);
                let whole_ms = ttl.map_or(0, |ttl| {
                    self.has_short_ttl |= ttl < TTL_MIN;
                    ttl_ms(ttl)
                });
                (PackedKind::Put, whole_ms)
            }
        };
        self.items.push(PackedOperation { key_end, end: self.position(), family, kind, ttl_ms });
    }

    /// Removes all operations and keeps the memory.
    #[inline]
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.items.clear();
        self.has_short_ttl = false;
    }

    /// Refuses the list if a put was given a time to live below a millisecond.
    #[doc(hidden)]
    pub fn check_ttls(&self) -> Result<(), Refusal> {
        if self.has_short_ttl { Err(short_ttl()) } else { Ok(()) }
    }

    #[inline]
    fn position(&self) -> u32 {
        u32::try_from(self.bytes.len()).expect("a batch is far below 4 GiB")
    }

    /// How many operations there are.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Bytes of all keys and values.
    pub fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The operation at `index`.
    ///
    /// # Panics
    /// When there are fewer.
    #[inline]
    pub fn at(&self, index: usize) -> Operation<'_> {
        let start = if index == 0 { 0 } else { self.items[index - 1].end };
        self.operation(start, self.items[index])
    }

    /// The operations, in their order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Operation<'_>> {
        let mut start = 0;
        self.items.iter().map(move |&item| {
            let operation = self.operation(start, item);
            start = item.end;
            operation
        })
    }

    #[inline]
    fn operation(&self, start: u32, item: PackedOperation) -> Operation<'_> {
        let key = &self.bytes[start as usize..item.key_end as usize];
        let kind = match item.kind {
            PackedKind::Get => OperationKind::Get,
            PackedKind::Delete => OperationKind::Delete,
            PackedKind::Put => OperationKind::Put {
                value: &self.bytes[item.key_end as usize..item.end as usize],
                ttl: (item.ttl_ms > 0).then(|| Duration::from_millis(item.ttl_ms)),
            },
        };
        Operation { family: item.family, key, kind }
    }
}

/// Refuses a time to live below a millisecond. Such a put would only destroy the key's value.
#[inline]
pub fn check_ttl(ttl: Option<Duration>) -> Result<(), Refusal> {
    if ttl.is_some_and(|ttl| ttl < TTL_MIN) { Err(short_ttl()) } else { Ok(()) }
}

fn short_ttl() -> Refusal {
    Refusal::invalid("a time to live is 1 ms at least; give none for a key that does not expire")
}

/// A time to live in whole milliseconds, one at least: 0 would be for ever.
pub(crate) fn ttl_ms(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1)
}

impl fmt::Debug for Operations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_come_back_as_they_went_in() {
        let mut operations = Operations::with_capacity(4, 16);
        operations.put(ColumnFamily::Default, b"a", b"1", Some(Duration::from_millis(7)));
        operations.get(ColumnFamily::Lock, b"bb");
        operations.delete(ColumnFamily::Write, b"ccc");
        operations.put(ColumnFamily::Default, b"d", b"", None);
        let listed: Vec<_> = operations.iter().collect();
        assert_eq!(
            listed[0].kind,
            OperationKind::Put { value: b"1", ttl: Some(Duration::from_millis(7)) }
        );
        assert_eq!((listed[1].family, listed[1].key), (ColumnFamily::Lock, &b"bb"[..]));
        assert_eq!(listed[2].kind, OperationKind::Delete);
        assert_eq!(listed[3].kind, OperationKind::Put { value: b"", ttl: None });
        for (index, operation) in listed.iter().enumerate() {
            assert_eq!(operations.at(index), *operation);
        }
        assert_eq!(operations.size_bytes(), 8);
    }
}
