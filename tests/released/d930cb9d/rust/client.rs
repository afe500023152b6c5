//! The client's new public types and functions.

use super::super::uses::{resolves, returns, some};
use pinion_client::{
    ClientBuilder, Cluster, Error, ErrorCode, ErrorKind, Refusal, ScanIter, ScanStream, TxnRefusal,
    Usage,
};
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::ops::Range;

const _: fn(pinion_client::Bytes) = returns::<bytes::Bytes>;

variants! { ErrorKind {
    Undetermined, TimedOut, Unavailable, Conflict, TooOld, ConditionFailed, ComputeFailed,
    InvalidArgument, TooLarge, SeveralRegions, NotFound, LeaseEnded, LeaseForeign, LockHeld,
    WatchLost, PermissionDenied, Tls, OtherCluster, Unsupported, DiskFull, Corruption, Closed,
    Other,
}}

variants! { ErrorCode {
    KeyTooLarge, ValueTooLarge, PresentValuesTooLarge, LeasesNotReady, NoAuthorityKey,
    RightsChanged, StoppedDuringCall, QuotaExceeded,
}}

fields! {
    Usage {
        range: Range<Vec<u8>>, bytes: u64, keys: u64, transactional_bytes: u64, is_complete: bool,
        is_of_leaders: bool,
    }
}

traits! {
    [Copy + Debug + Eq + Hash + Send + Sync] ErrorCode, ErrorKind;
    [Display] ErrorCode;
    [Clone + Debug + Default + Eq + Send + Sync] Usage;
}

functions! { returns, ClientBuilder {
    name(ClientBuilder, &str) -> ClientBuilder;
    low_priority(ClientBuilder, bool) -> ClientBuilder;
}}

functions! { resolves, Cluster {
    estimate(&Cluster, &[(Vec<u8>, Vec<u8>)]) -> Result<Vec<Usage>, Error>;
    estimate_prefixes(&Cluster, &[Vec<u8>]) -> Result<Vec<Usage>, Error>;
}}

functions! { returns, Error {
    kind(&Error) -> ErrorKind;
    code(&Error) -> Option<ErrorCode>;
    quota(&Error) -> Option<&str>;
}}

functions! { returns, ErrorCode {
    name(ErrorCode) -> &'static str;
}}

functions! { returns, Refusal {
    code(&Refusal) -> Option<ErrorCode>;
    quota(&Refusal) -> Option<&str>;
}}

functions! { returns, TxnRefusal {
    code(&TxnRefusal) -> Option<ErrorCode>;
}}

functions! { returns, ScanIter {
    read_ahead(ScanIter) -> ScanIter;
}}

functions! { returns, ScanStream {
    read_ahead(ScanStream) -> ScanStream;
}}
