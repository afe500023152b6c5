//! The public items of `pinion_backup`, with those for S3.

use super::super::uses::{resolves, returns, some};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use pinion_backup::{
    BackupId, CreateOptions, Destination, Error, Event, FollowOptions, FormatError, Listed,
    PruneOptions, RestoreOptions, Restored, S3Options, State, Storage, Summary, Until, create,
    follow, list, prune, restore, time_of, verify,
};
use pinion_client::{Cluster, Timestamp, Zone};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

type Result<T, E = Error> = std::result::Result<T, E>;

fields! {
    Listed { id: BackupId, state: State, until: Option<Timestamp> }
    Restored { backup: Summary, keys: u64, expired: u64, timestamp: Timestamp, changes: u64 }
    Summary {
        id: BackupId, cluster: u64, timestamp: Timestamp, base: Option<BackupId>,
        needs: Vec<BackupId>, keys: u64, bytes: u64, stored_bytes: u64,
    }
}

variants! {
    Error {
        Destination(String), Storage { action: &'static str, file: String, error: io::Error },
        Format { file: String, error: FormatError }, Missing { file: String, backup: BackupId },
        MissingBase { file: String, backup: BackupId, base: BackupId },
        NoBackup { destination: String }, NoSuchBackup { file: String },
        OtherCluster { destination: String, theirs: u64, ours: u64 },
        OutOfReach { backup: BackupId, wanted: String, from: String, reach: String },
        Gap { from: String, to: String, file: String },
        WentBack { destination: String, end: String }, OldStore,
        Occupied { keys: &'static str, key: Vec<u8> },
        Differs { keys: &'static str, key: Vec<u8> },
        Configuration { what: String, error: Box<pinion_client::Error> },
        Cluster(Box<pinion_client::Error>),
    }
}

variants! {
    Event { Planned(u64), Advanced(u64), Read(u64), Notice(String) }
}

variants! {
    FormatError { Foreign, Version(u32), CutShort, Checksum, Chunk(u32), Invalid(String) }
}

variants! {
    State { Complete(Summary), WithoutBase(Summary, BackupId), Unfinished, Unreadable(Error) }
}

variants! {
    Until { Timestamp(Timestamp), Latest }
}

traits! {
    [Debug + Display + FromStr]
        BackupId;
    [Default]
        CreateOptions, FollowOptions, RestoreOptions;
    [Clone]
        Destination;
    [Clone + Debug + Eq + Send + Sync]
        Event, Restored, Summary;
    [Clone + Debug + Eq + std::error::Error + Send + Sync]
        FormatError;
    [Clone + Debug + Send + Sync]
        RestoreOptions;
    [Clone + Send + Sync]
        S3Options;
    [Copy + Debug + Eq + Send + Sync]
        Until;
    [Copy + Debug + Send + Sync]
        CreateOptions, FollowOptions, PruneOptions;
    [Copy + DeserializeOwned + Hash + Ord + Serialize + Send + Sync]
        BackupId;
    [Debug + Send + Sync]
        Listed, State;
    [Debug + std::error::Error + Send + Sync]
        Error;
}

functions! { returns, CreateOptions {
    incremental(CreateOptions, bool) -> CreateOptions;
    fresh(CreateOptions, bool) -> CreateOptions;
    bytes_per_second(CreateOptions, u64) -> CreateOptions;
    parallel(CreateOptions, NonZeroUsize) -> CreateOptions;
    hold(CreateOptions, Duration) -> CreateOptions;
}}

functions! { returns, Destination {
    directory(&Path) -> Result<Destination>;
    existing(&Path) -> Result<Destination>;
    standard_output() -> Result<Destination>;
    standard_input() -> Result<Destination>;
    s3(&str, &S3Options) -> Result<Destination>;
}}

functions! { returns, FollowOptions {
    every(FollowOptions, Duration) -> FollowOptions;
    hold(FollowOptions, Duration) -> FollowOptions;
}}

functions! { returns, PruneOptions {
    keep(NonZeroUsize) -> PruneOptions;
    keep_within(PruneOptions, Duration) -> PruneOptions;
    dry_run(PruneOptions, bool) -> PruneOptions;
}}

functions! { returns, RestoreOptions {
    backup(RestoreOptions, BackupId) -> RestoreOptions;
    until(RestoreOptions, Until) -> RestoreOptions;
    prefix(RestoreOptions, &[u8]) -> RestoreOptions;
    only(RestoreOptions, Zone) -> RestoreOptions;
    settings(RestoreOptions, bool) -> RestoreOptions;
    continues(RestoreOptions, bool) -> RestoreOptions;
    bytes_per_second(RestoreOptions, u64) -> RestoreOptions;
    parallel(RestoreOptions, NonZeroUsize) -> RestoreOptions;
}}

functions! { returns, S3Options {
    from_environment() -> S3Options;
    instance_credentials(S3Options, bool) -> S3Options;
}}

const _: fn(Timestamp) -> String = time_of;
const _: fn(&Cluster, &Destination) = |cluster, place| {
    let (observer, stop) = (some::<&dyn Fn(Event)>(), std::future::ready(()));
    resolves::<Result<Summary>>(create(cluster, place, some::<CreateOptions>(), observer));
    resolves::<Result<Timestamp>>(follow(cluster, place, some::<FollowOptions>(), observer, stop));
    resolves::<Result<Vec<Listed>>>(list(place));
    resolves::<Result<Vec<BackupId>>>(prune(place, some::<PruneOptions>()));
    resolves::<Result<Restored>>(restore(cluster, place, some::<&RestoreOptions>(), observer));
    resolves::<Result<Summary>>(verify(place, some::<Option<BackupId>>(), observer));
};

const _: fn(Wrapper) -> Destination = Destination::new;

type Pending<'a, T> = LocalBoxFuture<'a, io::Result<T>>;

/// A user's storage, so that the trait can get no further required method.
struct Wrapper(Box<dyn Storage>);

const _: fn(Box<dyn Storage>) -> bool = |inner| Wrapper(inner).is_stream();

impl Storage for Wrapper {
    fn locate(&self, path: &str) -> String {
        self.0.locate(path)
    }

    fn put(&self, path: String, bytes: Bytes) -> Pending<'_, ()> {
        self.0.put(path, bytes)
    }

    fn get(&self, path: String, range: Option<Range<u64>>) -> Pending<'_, Bytes> {
        self.0.get(path, range)
    }

    fn folders(&self) -> Pending<'_, Vec<String>> {
        self.0.folders()
    }

    fn list(&self, folder: String) -> Pending<'_, Vec<(String, u64)>> {
        self.0.list(folder)
    }

    fn delete(&self, path: String) -> Pending<'_, ()> {
        self.0.delete(path)
    }
}
