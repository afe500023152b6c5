//! The call that reads a range of keys.

use super::flat::FlatPage;
use super::in_region::{Header, InRegion, RegionLocator, TxnCommand};
use crate::convert::DecodeError;
use crate::generated::txn_capnp as schema;
use crate::limits::RequestLimits;
use pinion_txn::Key;
use pinion_types::key::Zone;
use pinion_types::{Refusal, Timestamp};

/// Reads a range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanKeys {
    /// The first of the callers' keys.
    pub start: Vec<u8>,
    /// The first one after the range; empty for the end of all keys.
    pub end: Vec<u8>,
    /// The snapshot.
    pub read_ts: Timestamp,
    /// Pairs at most.
    pub limit: usize,
    /// Bytes of keys and values at most.
    pub bytes_max: usize,
    /// Whether to begin at the end.
    pub is_reverse: bool,
    /// Whether to leave the values out.
    pub keys_only: bool,
}

impl TxnCommand for ScanKeys {
    type Params = schema::scan_request::Owned;
    type Answer = FlatPage;

    fn write(&self, header: &Header, mut params: schema::scan_request::Builder<'_>) {
        params.set_start(&self.start);
        params.set_end(&self.end);
        params.set_read_ts(self.read_ts.0);
        params.set_limit(u32::try_from(self.limit).unwrap_or(u32::MAX));
        params.set_bytes_max(u32::try_from(self.bytes_max).unwrap_or(u32::MAX));
        params.set_reverse(self.is_reverse);
        params.set_keys_only(self.keys_only);
        header.write(params.init_header());
    }

    fn read(
        params: schema::scan_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<InRegion<Self>, DecodeError> {
        if params.get_read_ts() == 0 {
            return Err(Refusal::invalid("a scan needs a readTs; getTimestamps issues one").into());
        }
        Self::read_at_any_time(params, limits)
    }

    fn locator(&self) -> Option<RegionLocator> {
        Some(match (self.is_reverse, self.end.as_slice()) {
            (false, _) => RegionLocator::of_start(&self.start),
            (true, []) => RegionLocator::Before(Zone::Transactional.end().to_vec()),
            (true, end) => RegionLocator::Before(Key::new(end).stored().to_vec()),
        })
    }
}

impl ScanKeys {
    /// Reads the parameters, whose timestamp may be 0.
    pub(super) fn read_at_any_time(
        params: schema::scan_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<InRegion<Self>, DecodeError> {
        let bounded = |wanted: u32, limit: usize| match wanted {
            0 => limit,
            wanted => limit.min(wanted as usize),
        };
        let scan = Self {
            start: params.get_start()?.to_vec(),
            end: params.get_end()?.to_vec(),
            read_ts: Timestamp(params.get_read_ts()),
            limit: bounded(params.get_limit(), limits.scan_pairs_max),
            bytes_max: bounded(params.get_bytes_max(), limits.scan_bytes_max),
            is_reverse: params.get_reverse(),
            keys_only: params.get_keys_only(),
        };
        InRegion::with_header(params.get_header()?, scan)
    }
}
