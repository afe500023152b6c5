//! Recognises a raw `get`, `put` or `delete` without a context, as stock clients send it.
//!
//! The library's reader takes as long for the six pointers of such a call as the lookup does. This
//! one knows only messages of one segment, and leaves all else to the library, errors included.

use crate::calls::raw::method::RawMethod;
use crate::calls::raw::request::ttl;
use crate::connection::methods::RAW;
use crate::convert::region::read_family;
use crate::limits::{KEY_BYTES_MAX, RequestLimits};
use crate::{Operation, OperationKind};

/// The tag of a call in a `Message`.
const CALL: u16 = 2;
/// The lowest two bits of a pointer.
const STRUCT: i32 = 0;
const LIST: i32 = 1;
/// The element size of a list of bytes.
const BYTES: u32 = 2;

type Word = [u8; 8];

#[derive(Debug, PartialEq)]
pub(super) struct PlainMessage<'a> {
    pub(super) question: u32,
    /// The capability that is called.
    pub(super) export: u32,
    pub(super) operation: Operation<'a>,
    pub(super) timeout_ms: u32,
}

impl<'a> PlainMessage<'a> {
    /// Reads one whole message, with its header.
    #[inline]
    pub(super) fn read(message: &'a [u8], limits: &RequestLimits) -> Option<Self> {
        let [[0, 0, 0, 0, ..], segment @ ..] = message.as_chunks::<8>().0 else { return None };
        let root = Struct::at(segment, 0).filter(|root| root.u16(0) == Some(CALL))?;
        let call = root.child(0)?;
        let is_raw = call.field(1) == Some(RAW.to_le_bytes());
        let method = RawMethod::of(call.u16(2)?).filter(|_| is_raw)?;
        // The tags 0 say that the results go to the caller, and that the target is imported.
        if call.u16(3)? != 0 {
            return None;
        }
        let target = call.child(0).filter(|target| target.u16(2) == Some(0))?;
        let request = call.child(1)?.child(0)?;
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
        if request.pointer(context).is_some_and(|context| segment[context] != [0; 8]) {
            return None;
        }
        let (family, key) = (read_family(request.u16(0)?.try_into()).ok()?, request.bytes(0)?);
        (1..=key_bytes_max).contains(&key.len()).then_some(Self {
            question: call.u32(0)?,
            export: target.u32(0)?,
            operation: Operation { family, key, kind },
            timeout_ms: request.u32(1)?,
        })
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
        let (start, size) = follow(self.segment, self.pointer(index)?, LIST)?;
        let rest = self.segment.get(start..).filter(|_| size & 7 == BYTES)?;
        rest.as_flattened().get(..(size >> 3) as usize)
    }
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
    use crate::Context;
    use crate::calls::raw::request::read_plain;
    use crate::generated::raw_capnp::{get_request, put_request};
    use capnp::message::{Builder, ReaderOptions};
    use capnp_rpc::rpc_capnp::{call, message, message_target};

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

    fn assert_that_the_library_agrees(bytes: &[u8], plain: &PlainMessage<'_>) {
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
            read_plain(method, params, &limits()).unwrap().unwrap();
        assert_eq!(context, Context::default());
        assert_eq!(
            *plain,
            PlainMessage { question: call.get_question_id(), export, operation, timeout_ms }
        );
    }

    #[test]
    fn a_message_is_read_as_the_library_reads_it_or_not_at_all() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let mut bytes = built(&mut random);
            assert!(PlainMessage::read(&bytes, &limits()).is_some());
            while let Some(plain) = PlainMessage::read(&bytes, &limits()) {
                assert_that_the_library_agrees(&bytes, &plain);
                let place = random.usize(8..bytes.len());
                bytes[place] ^= if random.bool() { 1 << random.u8(..8) } else { random.u8(..) };
            }
        }
    }
}
