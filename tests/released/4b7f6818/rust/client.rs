//! The client's new public types and functions.

use super::super::uses::{resolves, resolves_on_any_thread, returns, some};
use bytes::Bytes;
use pinion_client::{
    Blocking, Client, ClientBuilder, Cluster, Error, Leader, LeaseInfo, Lock, Snapshot,
};
use std::fmt::Debug;
use std::time::Duration;

type Result<T, E = Error> = std::result::Result<T, E>;

fields! {
    Leader { value: Bytes, fence: u64 }
}

traits! {
    [Clone + Debug + Eq + Send + Sync] Leader;
}

functions! { returns, Blocking {
    leader(&Blocking, &[u8]) -> Result<Option<Leader>>;
    lease_of(&Blocking, &[u8]) -> Result<Option<LeaseInfo>>;
}}

functions! { resolves_on_any_thread, Client {
    leader(&Client, &[u8]) -> Result<Option<Leader>>;
    lease_of(&Client, &[u8]) -> Result<Option<LeaseInfo>>;
}}

functions! { returns, ClientBuilder {
    wait(ClientBuilder, Duration) -> ClientBuilder;
}}

functions! { resolves, Cluster {
    leader(&Cluster, &[u8]) -> Result<Option<Leader>>;
    lease_of(&Cluster, &[u8]) -> Result<Option<LeaseInfo>>;
}}

functions! { resolves_on_any_thread, Lock {
    proclaim(&Lock, &[u8]) -> Result<()>;
}}

functions! { returns, Lock {
    proclaim_blocking(&Lock, &[u8]) -> Result<()>;
}}

functions! { resolves, Snapshot {
    leader(&Snapshot, &[u8]) -> Result<Option<Leader>>;
}}
