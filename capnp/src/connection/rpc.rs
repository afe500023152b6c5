//! Messages of Cap'n Proto's RPC protocol (rpc.capnp, level 1) as both ends of a connection write
//! them.

use crate::Refusal;
use crate::convert::exception::{DENIED, type_of};
use capnp::any_pointer;
use capnp::message::{Builder, HeapAllocator};
use capnp_rpc::rpc_capnp::{exception, message, return_};

/// A message with capacity for `words` words in its first segment.
pub fn message(words: usize) -> Builder<HeapAllocator> {
    let words = u32::try_from(words).unwrap_or(u32::MAX).min(1 << 24);
    Builder::new(HeapAllocator::new().first_segment_words(words))
}

/// Words of an exception's message, its text aside.
const EXCEPTION_WORDS: usize = 32;
/// Bytes of an exception's text at most.
const REASON_BYTES_MAX: usize = 4096;

/// An `Abort`: the connection ends, and why.
pub fn abort(kind: exception::Type, reason: &str) -> Builder<HeapAllocator> {
    let mut builder = message(EXCEPTION_WORDS + reason.len() / 8);
    let exception = builder.init_root::<message::Builder<'_>>().init_abort();
    write_exception(exception, kind, reason);
    builder
}

/// A `Return` with an exception.
pub fn exception(answer: u32, kind: exception::Type, reason: &str) -> Builder<HeapAllocator> {
    let mut builder = message(EXCEPTION_WORDS + reason.len() / 8);
    let mut returned = begin_return(&mut builder, answer);
    returned.set_no_finish_needed(true);
    write_exception(returned.init_exception(), kind, reason);
    builder
}

/// A `Return` with a refusal as an exception, for methods whose results have no field for one.
pub fn refusal(answer: u32, refusal: &Refusal) -> Builder<HeapAllocator> {
    exception(answer, type_of(refusal), &crate::convert::sight::refusal(refusal).to_string())
}

/// A `Return` that says that the caller lacks a right, and which.
pub fn denied(answer: u32, why: &str) -> Builder<HeapAllocator> {
    exception(answer, exception::Type::Failed, &format!("{DENIED}{why}"))
}

/// A `Return` that says that the parameters of the call are not of the schema.
pub fn malformed(answer: u32, error: &capnp::Error) -> Builder<HeapAllocator> {
    let kind = match error.kind {
        capnp::ErrorKind::Unimplemented => exception::Type::Unimplemented,
        capnp::ErrorKind::Overloaded => exception::Type::Overloaded,
        _ => exception::Type::Failed,
    };
    exception(answer, kind, &error.to_string())
}

/// A `Return` that says that the capability has no such method.
pub fn no_such_method(answer: u32) -> Builder<HeapAllocator> {
    exception(answer, exception::Type::Unimplemented, "the capability has no such method")
}

/// A `Return` of a call that its caller gave up.
pub fn canceled(answer: u32) -> Builder<HeapAllocator> {
    let mut builder = message(EXCEPTION_WORDS);
    let mut returned = begin_return(&mut builder, answer);
    returned.set_no_finish_needed(true);
    returned.set_canceled(());
    builder
}

/// The beginning of a `Return`.
pub fn begin_return(builder: &mut Builder<HeapAllocator>, answer: u32) -> return_::Builder<'_> {
    let mut returned = builder.init_root::<message::Builder<'_>>().init_return();
    returned.set_answer_id(answer);
    returned
}

/// The builder for the results of a `Return` that keeps nothing for its call.
pub fn begin_results(
    builder: &mut Builder<HeapAllocator>,
    answer: u32,
) -> any_pointer::Builder<'_> {
    let mut returned = begin_return(builder, answer);
    returned.set_no_finish_needed(true);
    returned.init_results().get_content()
}

/// A `Return` whose results are a struct without fields, which a null pointer stands for.
pub fn empty(answer: u32) -> Builder<HeapAllocator> {
    let mut builder = message(EXCEPTION_WORDS);
    begin_results(&mut builder, answer);
    builder
}

fn write_exception(mut builder: exception::Builder<'_>, kind: exception::Type, reason: &str) {
    let mut end = reason.len().min(REASON_BYTES_MAX);
    while !reason.is_char_boundary(end) {
        end -= 1;
    }
    builder.set_reason(&reason[..end]);
    builder.set_type(kind);
}
