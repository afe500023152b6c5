//! Recognises a raw `get`, `put` or `delete` without a context, as stock clients send it, and a
//! small `Txn.get`.
//!
//! The library's reader takes as long for the six pointers of such a call as the lookup does. This
//! one knows only messages of one segment, and leaves all else to the library, errors included.

mod txn_get;

use pinion_capnp::convert::region::read_family;
use pinion_capnp::limits::{KEY_BYTES_MAX, RequestLimits};
use pinion_capnp::methods::RAW;
use pinion_capnp::raw::method::RawMethod;
use pinion_capnp::raw::request::ttl;
use pinion_capnp::txn::server_txn::wire::{TXN, TXN_GET};
use pinion_capnp::{Operation, OperationKind};

/// The tag of a call in a `Message`.
const CALL: u16 = 2;
/// The lowest two bits of a pointer.
const STRUCT: i32 = 0;
const LIST: i32 = 1;
/// The element size of a list of bytes.
const BYTES: u32 = 2;

type Word = [u8; 8];

/// A call on an imported capability.
pub(super) struct PointMessage<'a> {
    pub(super) question: u32,
    /// The capability that is called.
    pub(super) export: u32,
    pub(super) method: (u64, u16),
    params: Struct<'a>,
}

impl<'a> PointMessage<'a> {
    /// Reads one whole message, with its header.
    #[inline]
    pub(super) fn read(message: &'a [u8]) -> Option<Self> {
        let [[0, 0, 0, 0, ..], segment @ ..] = message.as_chunks::<8>().0 else { return None };
        let root = Struct::at(segment, 0).filter(|root| root.u16(0) == Some(CALL))?;
        let call = root.child(0)?;
        let method = (u64::from_le_bytes(call.field(1)?), call.u16(2)?);
        // The tags 0 say that the results go to the caller, and that the target is imported.
        if !matches!(method, (RAW, _) | (TXN, TXN_GET)) || call.u16(3)? != 0 {
            return None;
        }
        let target = call.child(0).filter(|target| target.u16(2) == Some(0))?;
        let params = call.child(1)?.child(0)?;
        Some(Self { question: call.u32(0)?, export: target.u32(0)?, method, params })
    }

    /// The operation of a raw call, and its timeout in milliseconds.
    #[inline]
    pub(super) fn raw(&self, limits: &RequestLimits) -> Option<(Operation<'a>, u32)> {
        let method = RawMethod::of(self.method.1).filter(|_| self.method.0 == RAW)?;
        let request = &self.params;
        let (kind, context, key_bytes_max) = match method {
            RawMethod::Get => (OperationKind::Get, 1, KEY_BYTES_MAX),
            RawMethod::Delete => (OperationKind::Delete, 1, KEY_BYTES_MAX),
            RawMethod::Put => {
                let value = request.bytes(1).filter(|it| it.len() <= limits.value_bytes_max)?;
                let ttl = ttl(u64::from_le_bytes(request.field(1)?));
                (OperationKind::Put { value, ttl }, 2, limits.key_bytes_max)
            }
            _ => return None,
        };
        if !request.is_null(context) {
            return None;
        }
        let (family, key) = (read_family(request.u16(0)?.try_into()).ok()?, request.bytes(0)?);
        let operation = Operation { family, key, kind };
        (1..=key_bytes_max).contains(&key.len()).then_some((operation, request.u32(1)?))
    }
}

/// A struct that lies within its segment. Fields are numbered in units of their own size.
struct Struct<'a> {
    segment: &'a [Word],
    data: &'a [u8],
    pointers: std::ops::Range<usize>,
}

impl<'a> Struct<'a> {
    #[inline]
    fn at(segment: &'a [Word], pointer: usize) -> Option<Self> {
        let (start, sizes) = follow(segment, pointer, STRUCT)?;
        let middle = start + (sizes & 0xffff) as usize;
        let pointers = middle..middle + (sizes >> 16) as usize;
        let data = segment.get(..pointers.end)?[start..middle].as_flattened();
        Some(Self { segment, data, pointers })
    }

    fn field<const SIZE: usize>(&self, index: usize) -> Option<[u8; SIZE]> {
        self.data.as_chunks().0.get(index).copied()
    }

    #[inline]
    fn u16(&self, index: usize) -> Option<u16> {
        self.field(index).map(u16::from_le_bytes)
    }

    #[inline]
    fn u32(&self, index: usize) -> Option<u32> {
        self.field(index).map(u32::from_le_bytes)
    }

    #[inline]
    fn pointer(&self, index: usize) -> Option<usize> {
        self.pointers.clone().nth(index)
    }

    #[inline]
    fn child(&self, index: usize) -> Option<Self> {
        Self::at(self.segment, self.pointer(index)?)
    }

    #[inline]
    fn bytes(&self, index: usize) -> Option<&'a [u8]> {
        bytes_at(self.segment, self.pointer(index)?)
    }

    #[inline]
    fn is_null(&self, index: usize) -> bool {
        self.pointer(index).is_none_or(|pointer| self.segment[pointer] == [0; 8])
    }
}

#[inline]
fn bytes_at(segment: &[Word], pointer: usize) -> Option<&[u8]> {
    let (start, size) = follow(segment, pointer, LIST)?;
    let rest = segment.get(start..).filter(|_| size & 7 == BYTES)?;
    rest.as_flattened().get(..(size >> 3) as usize)
}

/// The word that a pointer of this kind leads to, and the pointer's upper half.
#[inline]
fn follow(segment: &[Word], pointer: usize, kind: i32) -> Option<(usize, u32)> {
    let word = segment.get(pointer)?;
    let lower = i32::from_le_bytes(*word.first_chunk()?);
    let start = (pointer + 1).checked_add_signed((lower >> 2) as isize)?;
    (lower & 3 == kind).then_some((start, u32::from_le_bytes(*word.last_chunk()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use capnp::message::{Builder, ReaderOptions};
    use capnp_rpc::rpc_capnp::{call, message, message_target};
    use pinion_capnp::Context;
    use pinion_capnp::generated::raw_capnp::{get_request, put_request};
    use pinion_capnp::raw::request::read_point_request;

    fn limits() -> RequestLimits {
        RequestLimits { key_bytes_max: 39, value_bytes_max: 19, ..RequestLimits::default() }
    }

    fn built(random: &mut fastrand::Rng) -> Vec<u8> {
        let mut builder = Builder::new_default();
        let mut call = builder.init_root::<message::Builder<'_>>().init_call();
        call.set_question_id(random.u32(..));
        call.set_interface_id(RAW);
        call.reborrow().init_target().set_imported_cap(random.u32(..));
        let method = random.u16(..3);
        call.set_method_id(method);
        if method == RawMethod::Put.number() {
            let mut request: put_request::Builder<'_> = call.init_params().get_content().init_as();
            request.set_timeout_ms(random.u32(..));
            request.set_ttl_ms(random.u64(..3));
            request.set_key(&vec![1; random.usize(1..40)]);
            request.set_value(&vec![2; random.usize(..20)]);
        } else {
            // A delete has the same fields.
            let mut request: get_request::Builder<'_> = call.init_params().get_content().init_as();
            request.set_timeout_ms(random.u32(..));
            request.set_family(random.u16(..3).try_into().unwrap());
            let key = request.init_key(random.u32(1..40));
            random.fill(key);
        }
        capnp::serialize::write_message_to_words(&builder)
    }

    fn read(bytes: &[u8]) -> Option<(u32, u32, (Operation<'_>, u32))> {
        let call = PointMessage::read(bytes)?;
        Some((call.question, call.export, call.raw(&limits())?))
    }

    fn assert_that_the_library_agrees(bytes: &[u8]) {
        let reader = capnp::serialize::read_message(bytes, ReaderOptions::new()).unwrap();
        let root: message::Reader<'_> = reader.get_root().unwrap();
        let Ok(message::Call(Ok(call))) = root.which() else { panic!("no call") };
        assert_eq!(call.get_interface_id(), RAW);
        let method = RawMethod::of(call.get_method_id()).unwrap();
        let results_to = call.get_send_results_to().which();
        assert!(matches!(results_to, Ok(call::send_results_to::Caller(()))));
        let Ok(message_target::ImportedCap(export)) = call.get_target().unwrap().which() else {
            panic!("another target")
        };
        let params = call.get_params().unwrap().get_content();
        let (operation, context, timeout_ms) =
            read_point_request(method, params, &limits()).unwrap().unwrap();
        assert_eq!(context, Context::default());
        assert_eq!(read(bytes), Some((call.get_question_id(), export, (operation, timeout_ms))));
    }

    #[test]
    fn a_message_is_read_as_the_library_reads_it_or_not_at_all() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let mut bytes = built(&mut random);
            assert!(read(&bytes).is_some());
            while read(&bytes).is_some() {
                assert_that_the_library_agrees(&bytes);
                let offset = random.usize(8..bytes.len());
                bytes[offset] ^= if random.bool() { 1 << random.u8(..8) } else { random.u8(..) };
            }
        }
    }
}
