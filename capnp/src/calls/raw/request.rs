//! Raw requests.

use super::method::RawMethod;
use crate::calls::raw::ttl_ms;
use crate::convert::region::{
    read_context, read_family, read_unboxed_context, write_context, write_family,
};
use crate::convert::{DecodeError, check_range_is_set, list_length, millis32, too_large};
use crate::generated::raw_capnp as schema;
use crate::limits::{BOUND_BYTES_MAX, KEY_BYTES_MAX, RequestLimits};
use crate::{
    Atomicity, Context, Operation, OperationKind, Operations, RawCall, RawRequest, Refusal, Scan,
};
use capnp::any_pointer;
use pinion_runtime::Instant;
use pinion_types::{ColumnFamily, Oversized};
use std::time::Duration;

/// Bytes that are allocated at most for values that a list may have.
const GUESSED_BYTES_MAX: usize = 16 << 10;

/// What belongs to every request.
struct Envelope {
    timeout_ms: u32,
    context: Option<Box<Context>>,
}

macro_rules! envelope {
    ($reader:expr) => {
        Envelope {
            timeout_ms: $reader.get_timeout_ms(),
            context: if $reader.has_context() {
                Some(read_context($reader.get_context()?)?)
            } else {
                None
            },
        }
    };
}

/// Reads a call's parameters and checks them against the limits.
pub fn read_request(
    method: RawMethod,
    params: any_pointer::Reader<'_>,
    limits: &RequestLimits,
    now: Instant,
) -> Result<RawRequest, DecodeError> {
    let check = Check { limits };
    let (call, envelope) = match method {
        RawMethod::Get => check.get(params.get_as()?)?,
        RawMethod::Put => check.put(params.get_as()?)?,
        RawMethod::Delete => check.delete(params.get_as()?)?,
        RawMethod::Batch => check.batch(params.get_as()?)?,
        RawMethod::BatchGet => check.batch_get(params.get_as()?)?,
        RawMethod::BatchPut => check.batch_put(params.get_as()?)?,
        RawMethod::BatchDelete => check.batch_delete(params.get_as()?)?,
        RawMethod::DeleteRange => check.delete_range(params.get_as()?)?,
        RawMethod::Scan => check.scan(params.get_as()?)?,
        RawMethod::CompareAndSwap => check.compare_and_swap(params.get_as()?)?,
        RawMethod::GetTtl => check.get_ttl(params.get_as()?)?,
    };
    let timeout =
        (envelope.timeout_ms > 0).then(|| Duration::from_millis(envelope.timeout_ms.into()));
    Ok(RawRequest {
        context: envelope.context,
        deadline: timeout.map(|timeout| now + timeout),
        call,
    })
}

/// Reads the parameters of a `get`, `put` or `delete` without a copy: the operation, its context,
/// and its timeout in milliseconds. A call without a context gets region 0.
pub fn read_point_request<'a>(
    method: RawMethod,
    params: any_pointer::Reader<'a>,
    limits: &RequestLimits,
) -> Result<Option<(Operation<'a>, Context, u32)>, DecodeError> {
    macro_rules! point {
        ($reader:expr, $key:expr, $kind:expr) => {{
            let family = read_family($reader.get_family())?;
            let context = match $reader.has_context() {
                true => read_unboxed_context($reader.get_context()?)?,
                false => Context::default(),
            };
            Some((Operation { family, key: $key, kind: $kind }, context, $reader.get_timeout_ms()))
        }};
    }
    let check = Check { limits };
    Ok(match method {
        RawMethod::Get => {
            let reader: schema::get_request::Reader<'a> = params.get_as()?;
            point!(reader, check.any_key(reader.get_key()?)?, OperationKind::Get)
        }
        RawMethod::Delete => {
            let reader: schema::delete_request::Reader<'a> = params.get_as()?;
            point!(reader, check.any_key(reader.get_key()?)?, OperationKind::Delete)
        }
        RawMethod::Put => {
            let reader: schema::put_request::Reader<'a> = params.get_as()?;
            let (value, ttl) = (check.value(reader.get_value()?)?, ttl(reader.get_ttl_ms()));
            point!(reader, check.key(reader.get_key()?)?, OperationKind::Put { value, ttl })
        }
        _ => None,
    })
}

/// Reads a chunk of a bulk load.
pub fn read_pairs(
    pairs: capnp::struct_list::Reader<'_, schema::key_value::Owned>,
    family: ColumnFamily,
    ttl_ms: u64,
    limits: &RequestLimits,
) -> Result<Operations, DecodeError> {
    let check = Check { limits };
    let first = pairs.try_get(0).and_then(|pair| pair.get_value().ok()).unwrap_or_default();
    let mut operations = check.list_with_values(pairs.len(), first.len())?;
    for pair in pairs {
        operations.put(
            family,
            check.key(pair.get_key()?)?,
            check.value(pair.get_value()?)?,
            ttl(ttl_ms),
        );
    }
    Ok(operations)
}

type Read = Result<(RawCall, Envelope), DecodeError>;

/// Reads parameters, one method for each method of the interface.
pub(super) struct Check<'l> {
    pub(super) limits: &'l RequestLimits,
}

impl Check<'_> {
    fn get(&self, reader: schema::get_request::Reader<'_>) -> Read {
        let family = read_family(reader.get_family())?;
        let key = self.any_key(reader.get_key()?)?.to_vec();
        Ok((RawCall::Get { family, key }, envelope!(reader)))
    }

    fn get_ttl(&self, reader: schema::get_request::Reader<'_>) -> Read {
        let family = read_family(reader.get_family())?;
        let key = self.any_key(reader.get_key()?)?.to_vec();
        Ok((RawCall::TimeToLive { family, key }, envelope!(reader)))
    }

    fn put(&self, reader: schema::put_request::Reader<'_>) -> Read {
        let call = RawCall::Put {
            family: read_family(reader.get_family())?,
            key: self.key(reader.get_key()?)?.to_vec(),
            value: self.value(reader.get_value()?)?.to_vec(),
            ttl: ttl(reader.get_ttl_ms()),
        };
        Ok((call, envelope!(reader)))
    }

    fn delete(&self, reader: schema::delete_request::Reader<'_>) -> Read {
        let family = read_family(reader.get_family())?;
        let key = self.any_key(reader.get_key()?)?.to_vec();
        Ok((RawCall::Delete { family, key }, envelope!(reader)))
    }

    fn batch(&self, reader: schema::batch_request::Reader<'_>) -> Read {
        let list = reader.get_operations()?;
        let value_bytes = match list.try_get(0).map(schema::operation::Reader::which) {
            Some(Ok(schema::operation::Put(Ok(value)))) => value.len(),
            _ => 0,
        };
        let mut operations = self.list_with_values(list.len(), value_bytes)?;
        for operation in list {
            let family = read_family(operation.get_family())?;
            let key = self.any_key(operation.get_key()?)?;
            match operation.which()? {
                schema::operation::Get(()) => operations.get(family, key),
                schema::operation::Delete(()) => operations.delete(family, key),
                schema::operation::Put(value) => {
                    let key = self.key(key)?;
                    operations.put(family, key, self.value(value?)?, ttl(operation.get_ttl_ms()));
                }
            }
        }
        Ok((RawCall::Batch { operations, atomicity: Atomicity::PerRegion }, envelope!(reader)))
    }

    fn batch_get(&self, reader: schema::batch_get_request::Reader<'_>) -> Read {
        let family = read_family(reader.get_family())?;
        let keys = reader.get_keys()?;
        let mut operations = self.list(keys.len())?;
        for key in keys {
            operations.get(family, self.any_key(key?)?);
        }
        Ok((RawCall::Batch { operations, atomicity: Atomicity::PerRegion }, envelope!(reader)))
    }

    fn batch_put(&self, reader: schema::batch_put_request::Reader<'_>) -> Read {
        let family = read_family(reader.get_family())?;
        let operations = read_pairs(reader.get_pairs()?, family, reader.get_ttl_ms(), self.limits)?;
        let atomicity = read_atomicity(reader.get_atomicity()?);
        Ok((RawCall::Batch { operations, atomicity }, envelope!(reader)))
    }

    fn batch_delete(&self, reader: schema::batch_delete_request::Reader<'_>) -> Read {
        let family = read_family(reader.get_family())?;
        let keys = reader.get_keys()?;
        let mut operations = self.list(keys.len())?;
        for key in keys {
            operations.delete(family, self.any_key(key?)?);
        }
        let atomicity = read_atomicity(reader.get_atomicity()?);
        Ok((RawCall::Batch { operations, atomicity }, envelope!(reader)))
    }

    fn delete_range(&self, reader: schema::delete_range_request::Reader<'_>) -> Read {
        check_range_is_set(reader.has_start(), reader.has_end())?;
        let family = read_family(reader.get_family())?;
        let (start, end) = self.range(reader.get_start()?, reader.get_end()?)?;
        Ok((RawCall::DeleteRange { family, start, end }, envelope!(reader)))
    }

    fn scan(&self, reader: schema::scan_request::Reader<'_>) -> Read {
        let (start, end) = self.range(reader.get_start()?, reader.get_end()?)?;
        let bytes_max = match reader.get_bytes_max() {
            0 => self.limits.scan_bytes_max,
            bytes => self.limits.scan_bytes_max.min(bytes as usize),
        };
        let limit = match reader.get_limit() {
            0 => self.limits.scan_pairs_max,
            pairs => self.limits.scan_pairs_max.min(pairs as usize),
        };
        let scan = Scan {
            family: read_family(reader.get_family())?,
            start,
            end,
            limit,
            bytes_max,
            reverse: reader.get_reverse(),
            keys_only: reader.get_keys_only(),
        };
        Ok((RawCall::of_scan(scan, reader.get_with_ttls()), envelope!(reader)))
    }

    fn compare_and_swap(&self, reader: schema::compare_and_swap_request::Reader<'_>) -> Read {
        use schema::compare_and_swap_request::expected::{Absent, Value};
        let expected = match reader.get_expected().which()? {
            Absent(()) => None,
            // It may have been written under a higher limit.
            Value(value) => Some(value?.to_vec()),
        };
        let call = RawCall::CompareAndSwap {
            family: read_family(reader.get_family())?,
            key: self.key(reader.get_key()?)?.to_vec(),
            expected,
            value: self.value(reader.get_value()?)?.to_vec(),
            ttl: ttl(reader.get_ttl_ms()),
        };
        Ok((call, envelope!(reader)))
    }

    /// A key that is given a value.
    pub(super) fn key<'a>(&self, key: &'a [u8]) -> Result<&'a [u8], Refusal> {
        key_within(key, self.limits.key_bytes_max)
    }

    /// A key that is read or deleted. It may have been written under a higher limit.
    pub(super) fn any_key<'a>(&self, key: &'a [u8]) -> Result<&'a [u8], Refusal> {
        key_within(key, KEY_BYTES_MAX.max(self.limits.key_bytes_max))
    }

    pub(super) fn value<'a>(&self, value: &'a [u8]) -> Result<&'a [u8], Refusal> {
        if value.len() > self.limits.value_bytes_max {
            return Err(too_large(Oversized::Value, self.limits.value_bytes_max, value.len()));
        }
        Ok(value)
    }

    /// A range, whose start and end may be empty.
    fn range(&self, start: &[u8], end: &[u8]) -> Result<(Vec<u8>, Vec<u8>), Refusal> {
        if !end.is_empty() && start > end {
            return Err(Refusal::invalid("the range's start is after its end"));
        }
        let (longer, limit) =
            (start.len().max(end.len()), BOUND_BYTES_MAX.max(self.limits.key_bytes_max + 1));
        if longer > limit {
            return Err(too_large(
                Oversized::other("the bytes of a range's start or end"),
                limit,
                longer,
            ));
        }
        Ok((start.to_vec(), end.to_vec()))
    }

    /// Reserves space for a list's operations.
    fn list(&self, length: u32) -> Result<Operations, Refusal> {
        self.list_with_values(length, 0)
    }

    /// The same if the first value has `value_bytes` bytes. Those of a list are mostly of one size.
    pub(super) fn list_with_values(
        &self,
        length: u32,
        value_bytes: usize,
    ) -> Result<Operations, Refusal> {
        let length = length as usize;
        if length == 0 {
            return Err(Refusal::invalid("the list is empty; there is nothing to do"));
        }
        if length > self.limits.operations_max {
            return Err(too_large(
                Oversized::other("the list's length"),
                self.limits.operations_max,
                length,
            ));
        }
        // A guess that saves the first few times that the memory grows.
        Ok(Operations::with_capacity(
            length,
            length * 32 + (length * value_bytes).min(GUESSED_BYTES_MAX),
        ))
    }
}

fn key_within(key: &[u8], bytes_max: usize) -> Result<&[u8], Refusal> {
    if key.is_empty() {
        return Err(Refusal::invalid("the key is empty; a key has at least one byte"));
    }
    if key.len() > bytes_max {
        return Err(too_large(Oversized::Key, bytes_max, key.len()));
    }
    Ok(key)
}

/// The time to live of so many milliseconds. On the wire, 0 is for ever.
#[inline]
pub fn ttl(ms: u64) -> Option<Duration> {
    (ms > 0).then(|| Duration::from_millis(ms))
}

fn read_atomicity(atomicity: schema::Atomicity) -> Atomicity {
    match atomicity {
        schema::Atomicity::Whole => Atomicity::Whole,
        schema::Atomicity::PerRegion => Atomicity::PerRegion,
    }
}

fn write_atomicity(atomicity: Atomicity) -> schema::Atomicity {
    match atomicity {
        Atomicity::Whole => schema::Atomicity::Whole,
        Atomicity::PerRegion => schema::Atomicity::PerRegion,
    }
}

/// The method by which a call goes out. A batch that is to be one whole goes by the list call of
/// its operations' kind.
pub(crate) fn method_of(call: &RawCall) -> Result<RawMethod, Refusal> {
    Ok(match call {
        RawCall::Get { .. } => RawMethod::Get,
        RawCall::Put { .. } => RawMethod::Put,
        RawCall::Delete { .. } => RawMethod::Delete,
        RawCall::DeleteRange { .. } => RawMethod::DeleteRange,
        RawCall::Scan(_) | RawCall::ScanWithTtls(_) => RawMethod::Scan,
        RawCall::CompareAndSwap { .. } => RawMethod::CompareAndSwap,
        RawCall::TimeToLive { .. } => RawMethod::GetTtl,
        RawCall::Batch { atomicity: Atomicity::PerRegion, .. } => RawMethod::Batch,
        RawCall::Batch { operations, atomicity: Atomicity::Whole } => {
            whole_batch_method(operations)?
        }
    })
}

fn whole_batch_method(operations: &Operations) -> Result<RawMethod, Refusal> {
    let mut methods = operations.iter().map(|operation| match operation.kind {
        OperationKind::Get => RawMethod::BatchGet,
        OperationKind::Put { .. } => RawMethod::BatchPut,
        OperationKind::Delete => RawMethod::BatchDelete,
    });
    let first = methods
        .next()
        .ok_or_else(|| Refusal::invalid("the list is empty; there is nothing to do"))?;
    if methods.any(|method| method != first) {
        return Err(Refusal::invalid("a batch that is to be one whole has operations of one kind"));
    }
    // The list calls carry one family and one time to live.
    let shared = |operation: Operation<'_>| match operation.kind {
        OperationKind::Put { ttl, .. } => (operation.family, ttl),
        OperationKind::Get | OperationKind::Delete => (operation.family, None),
    };
    let wanted = shared(operations.at(0));
    if operations.iter().any(|operation| shared(operation) != wanted) {
        return Err(Refusal::invalid(
            "a batch that is to be one whole has one family and one time to live",
        ));
    }
    Ok(first)
}

macro_rules! write_envelope {
    ($builder:expr, $request:expr, $timeout:expr) => {{
        if let Some(timeout) = $timeout {
            $builder.set_timeout_ms(millis32(timeout).max(1));
        }
        if let Some(context) = &$request.context {
            write_context($builder.reborrow().init_context(), context);
        }
    }};
}

/// Words of memory that a request will take, roughly: enough that its message is of one piece.
pub fn request_words(request: &RawRequest) -> usize {
    const FRAME: usize = 48;
    let bytes = match &request.call {
        RawCall::Get { key, .. }
        | RawCall::Delete { key, .. }
        | RawCall::TimeToLive { key, .. } => key.len(),
        RawCall::Put { key, value, .. } => key.len() + value.len(),
        RawCall::Batch { operations, .. } => operations.size_bytes() + operations.len() * 56,
        RawCall::DeleteRange { start, end, .. } => start.len() + end.len(),
        RawCall::Scan(scan) | RawCall::ScanWithTtls(scan) => scan.start.len() + scan.end.len(),
        RawCall::CompareAndSwap { key, expected, value, .. } => {
            key.len() + value.len() + expected.as_ref().map_or(0, Vec::len)
        }
    };
    FRAME + bytes / 8
}

/// Writes a call's parameters. The deadline goes as the time that is left until then.
pub(crate) fn write_request(
    method: RawMethod,
    request: &RawRequest,
    timeout: Option<Duration>,
    params: any_pointer::Builder<'_>,
) {
    match &request.call {
        RawCall::Get { family, key } | RawCall::TimeToLive { family, key } => {
            let mut builder = params.init_as::<schema::get_request::Builder<'_>>();
            builder.set_key(key);
            builder.set_family(write_family(*family));
            write_envelope!(builder, request, timeout);
        }
        RawCall::Put { family, key, value, ttl } => {
            let mut builder = params.init_as::<schema::put_request::Builder<'_>>();
            builder.set_key(key);
            builder.set_value(value);
            builder.set_family(write_family(*family));
            builder.set_ttl_ms(ttl.map_or(0, ttl_ms));
            write_envelope!(builder, request, timeout);
        }
        RawCall::Delete { family, key } => {
            let mut builder = params.init_as::<schema::delete_request::Builder<'_>>();
            builder.set_key(key);
            builder.set_family(write_family(*family));
            write_envelope!(builder, request, timeout);
        }
        RawCall::Batch { operations, atomicity } => {
            write_list(method, operations, *atomicity, request, timeout, params);
        }
        RawCall::DeleteRange { family, start, end } => {
            let mut builder = params.init_as::<schema::delete_range_request::Builder<'_>>();
            builder.set_start(start);
            builder.set_end(end);
            builder.set_family(write_family(*family));
            write_envelope!(builder, request, timeout);
        }
        RawCall::Scan(scan) | RawCall::ScanWithTtls(scan) => {
            write_scan(scan, request, timeout, params);
        }
        RawCall::CompareAndSwap { family, key, expected, value, ttl } => {
            let mut builder = params.init_as::<schema::compare_and_swap_request::Builder<'_>>();
            builder.set_key(key);
            builder.set_value(value);
            builder.set_family(write_family(*family));
            builder.set_ttl_ms(ttl.map_or(0, ttl_ms));
            match expected {
                None => builder.reborrow().init_expected().set_absent(()),
                Some(expected) => builder.reborrow().init_expected().set_value(expected),
            }
            write_envelope!(builder, request, timeout);
        }
    }
}

fn write_scan(
    scan: &Scan,
    request: &RawRequest,
    timeout: Option<Duration>,
    params: any_pointer::Builder<'_>,
) {
    let mut builder = params.init_as::<schema::scan_request::Builder<'_>>();
    builder.set_start(&scan.start);
    builder.set_end(&scan.end);
    builder.set_limit(u32::try_from(scan.limit).unwrap_or(u32::MAX));
    builder.set_bytes_max(u32::try_from(scan.bytes_max).unwrap_or(u32::MAX));
    builder.set_reverse(scan.reverse);
    builder.set_keys_only(scan.keys_only);
    builder.set_with_ttls(request.call.wants_ttls());
    builder.set_family(write_family(scan.family));
    write_envelope!(builder, request, timeout);
}

/// Writes a batch by `method`. The list calls take family and time to live from the first
/// operation.
fn write_list(
    method: RawMethod,
    operations: &Operations,
    atomicity: Atomicity,
    request: &RawRequest,
    timeout: Option<Duration>,
    params: any_pointer::Builder<'_>,
) {
    let length = list_length(operations.len());
    let family =
        if operations.is_empty() { ColumnFamily::Default } else { operations.at(0).family };
    match method {
        RawMethod::BatchGet => {
            let mut builder = params.init_as::<schema::batch_get_request::Builder<'_>>();
            write_keys(builder.reborrow().init_keys(length), operations);
            builder.set_family(write_family(family));
            write_envelope!(builder, request, timeout);
        }
        RawMethod::BatchDelete => {
            let mut builder = params.init_as::<schema::batch_delete_request::Builder<'_>>();
            write_keys(builder.reborrow().init_keys(length), operations);
            builder.set_family(write_family(family));
            builder.set_atomicity(write_atomicity(atomicity));
            write_envelope!(builder, request, timeout);
        }
        RawMethod::BatchPut => {
            let mut builder = params.init_as::<schema::batch_put_request::Builder<'_>>();
            let ttl_ms = write_pairs(builder.reborrow().init_pairs(length), operations);
            builder.set_ttl_ms(ttl_ms);
            builder.set_family(write_family(family));
            builder.set_atomicity(write_atomicity(atomicity));
            write_envelope!(builder, request, timeout);
        }
        _ => {
            let mut builder = params.init_as::<schema::batch_request::Builder<'_>>();
            let mut list = builder.reborrow().init_operations(length);
            for (index, operation) in (0..).zip(operations.iter()) {
                let mut entry = list.reborrow().get(index);
                entry.set_key(operation.key);
                entry.set_family(write_family(operation.family));
                match operation.kind {
                    OperationKind::Get => entry.set_get(()),
                    OperationKind::Delete => entry.set_delete(()),
                    OperationKind::Put { value, ttl } => {
                        entry.set_put(value);
                        entry.set_ttl_ms(ttl.map_or(0, ttl_ms));
                    }
                }
            }
            write_envelope!(builder, request, timeout);
        }
    }
}

fn write_keys(mut list: capnp::data_list::Builder<'_>, operations: &Operations) {
    for (index, operation) in (0..).zip(operations.iter()) {
        list.set(index, operation.key);
    }
}

/// Writes the pairs of all puts; returns the first one's time to live.
pub(crate) fn write_pairs(
    mut list: capnp::struct_list::Builder<'_, schema::key_value::Owned>,
    operations: &Operations,
) -> u64 {
    let mut first_ttl = None;
    for (index, operation) in (0..).zip(operations.iter()) {
        let mut pair = list.reborrow().get(index);
        pair.set_key(operation.key);
        if let OperationKind::Put { value, ttl } = operation.kind {
            pair.set_value(value);
            first_ttl.get_or_insert(ttl.map_or(0, ttl_ms));
        }
    }
    first_ttl.unwrap_or(0)
}
