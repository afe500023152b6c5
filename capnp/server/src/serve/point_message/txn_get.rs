//! Recognises a `Txn.get` of a few keys: a snapshot read, or the first read of a transaction.

use super::{LIST, PointMessage, Struct, bytes_at, follow};
use pinion_capnp::limits::{KEY_BYTES_MAX, RequestLimits};
use pinion_capnp::txn::server_txn::wire::{TXN, TXN_GET};
use pinion_capnp::txn::server_txn::{Single, Source};
use pinion_txn::Key;
use pinion_types::Timestamp;
use std::time::Duration;

/// Pointers may share their bytes, and only the library bounds what a long list makes it copy.
const KEYS_MAX: usize = 8;
/// The element sizes of a list of pointers, and of a list of structs.
const POINTERS: u32 = 6;
const STRUCTS: u32 = 7;

impl PointMessage<'_> {
    /// The call, and how long its caller waits.
    pub(in crate::serve) fn txn_get(
        &self,
        limits: &RequestLimits,
    ) -> Option<(Single, Option<Duration>)> {
        if self.method != (TXN, TXN_GET) {
            return None;
        }
        let request = &self.params;
        let timeout_ms = if request.is_null(0) { 0 } else { timeout_ms(&request.child(0)?)? };
        let (first, size) = follow(request.segment, request.pointer(1)?, LIST)?;
        let count = (size >> 3) as usize;
        if size & 7 != POINTERS || !(1..=KEYS_MAX.min(limits.operations_max)).contains(&count) {
            return None;
        }
        let mut keys = Vec::with_capacity(count);
        for pointer in first..first + count {
            let key = bytes_at(request.segment, pointer)?;
            keys.push((1..=KEY_BYTES_MAX).contains(&key.len()).then(|| Key::new(key))?);
        }
        let at = Timestamp(u64::from_le_bytes(request.field(0)?));
        let [from_replica, reserves] = [1, 2].map(|bit| Some(request.u16(4)? & bit != 0));
        let source = Source::new(from_replica?, request.u32(3)?);
        let timeout = (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms.into()));
        Some((Single::of_get(keys, at, source, reserves?), timeout))
    }
}

/// The timeout of a header that names no region and no transaction.
fn timeout_ms(header: &Struct<'_>) -> Option<u32> {
    // Some codecs write an absent list as an empty one, whose tag counts no struct.
    let is_empty = |(tag, size): (usize, u32)| {
        size == STRUCTS && matches!(header.segment.get(tag), Some([0, 0, 0, 0, ..]))
    };
    let knows_none =
        header.is_null(1) || follow(header.segment, header.pointer(1)?, LIST).is_some_and(is_empty);
    header.u32(4).filter(|_| header.is_null(0) && knows_none)
}

#[cfg(test)]
mod tests {
    use super::*;
    use capnp::message::{Builder, ReaderOptions};
    use capnp_rpc::rpc_capnp::message;
    use pinion_capnp::generated::txn_capnp::get_request;

    fn built(random: &mut fastrand::Rng) -> Vec<u8> {
        let mut builder = Builder::new_default();
        let mut call = builder.init_root::<message::Builder<'_>>().init_call();
        call.set_interface_id(TXN);
        call.set_method_id(TXN_GET);
        call.reborrow().init_target().set_imported_cap(random.u32(..));
        let mut request: get_request::Builder<'_> = call.init_params().get_content().init_as();
        request.set_read_ts(random.u64(..3));
        request.set_from_replica(random.bool());
        request.set_reserve(random.bool());
        request.set_age_max_ms(random.u32(..));
        if random.bool() {
            let mut header = request.reborrow().init_header();
            header.set_timeout_ms(random.u32(..3));
            if random.bool() {
                header.init_known(0);
            }
        }
        let mut keys = request.init_keys(random.u32(1..4));
        for index in 0..keys.len() {
            keys.set(index, &vec![random.u8(..); random.usize(1..20)]);
        }
        capnp::serialize::write_message_to_words(&builder)
    }

    #[test]
    fn a_get_is_read_as_the_library_reads_it_or_not_at_all() {
        let mut random = fastrand::Rng::with_seed(1);
        let limits = RequestLimits::default();
        let read = |bytes: &[u8]| PointMessage::read(bytes)?.txn_get(&limits);
        for _ in 0..20_000 {
            let mut bytes = built(&mut random);
            assert!(read(&bytes).is_some());
            while let Some(get) = read(&bytes) {
                let reader = capnp::serialize::read_message(&*bytes, ReaderOptions::new()).unwrap();
                let root: message::Reader<'_> = reader.get_root().unwrap();
                let Ok(message::Call(Ok(call))) = root.which() else { panic!("no call") };
                assert_eq!((call.get_interface_id(), call.get_method_id()), (TXN, TXN_GET));
                let params = call.get_params().unwrap().get_content();
                assert_eq!(get, Single::read(TXN_GET, params, &limits).unwrap());
                let index = random.usize(8..bytes.len());
                bytes[index] ^= if random.bool() { 1 << random.u8(..8) } else { random.u8(..) };
            }
        }
    }
}
