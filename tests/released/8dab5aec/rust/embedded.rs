//! The public items of the crate `pinion`, and the allocator of `pinion_runtime`.

use super::super::uses::{returns, some};
use pinion::{Builder, Embedded, Error, Io};
use pinion_client::Client;
use pinion_runtime::CoreCached;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::alloc::{GlobalAlloc, System};
use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

type Result<T, E = Error> = std::result::Result<T, E>;

variants! {
    Error { Settings(String), Store(String), NotReady(Duration), Client(pinion_client::Error) }
}

variants! {
    Io { Auto, Uring, Portable }
}

traits! {
    [clap::ValueEnum]
        Io;
    [Debug]
        Embedded;
    [From<pinion::client::Error>]
        Error;
    [GlobalAlloc + Sync]
        CoreCached<System>;
    [Clone + Debug + Send + Sync]
        Builder;
    [Copy + Debug + Default + DeserializeOwned + Eq + Serialize + Send + Sync]
        Io;
    [Debug + std::error::Error + Send + Sync]
        Error;
    [Send + Sync]
        Embedded;
}

functions! { returns, Builder {
    stores(Builder, usize) -> Builder;
    cores(Builder, usize) -> Builder;
    memory_bytes(Builder, u64) -> Builder;
    io(Builder, Io) -> Builder;
    temp_dir(Builder, &Path) -> Builder;
    start(&Builder) -> Result<Embedded>;
}}

functions! { returns, Embedded {
    store() -> Result<Embedded>;
    cluster(usize) -> Result<Embedded>;
    builder() -> Builder;
    client(&Embedded) -> &Client;
    address(&Embedded) -> SocketAddr;
    addresses(&Embedded) -> &[SocketAddr];
    stop(Embedded) -> Result<()>;
}}

// SAFETY: the value never allocates.
const _: CoreCached<System> = unsafe { CoreCached::new(System) };
