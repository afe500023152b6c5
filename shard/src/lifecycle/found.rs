//! Founding: an empty directory becomes the first store of a new cluster.
//!
//! This never happens by itself. A store whose disk was replaced, or is not mounted, finds an empty
//! directory too: if it founded a cluster then, clients would find an empty cluster at the address
//! of a member of theirs.

use crate::error::ShardError;
use crate::lifecycle::survey::AllLogs;
use crate::records::identity::Identity;
use crate::records::meta::Meta;
use crate::records::structures::Structures;
use crate::records::{metadata, value};
use futures_util::future::LocalBoxFuture;
use pinion_capnp_server::system_records::{SystemRecord as _, TimestampBound};
use pinion_engine::batch::WriteBatch;
use pinion_engine::{EngineOptions, NewTree, Opening};
use pinion_runtime::fs;
use pinion_types::key::Zone;
use pinion_types::region::INITIAL_POSITION;
use pinion_types::{ColumnFamily, Epoch, PeerId, Region, RegionId, StoreId};
use std::io::ErrorKind::NotFound;
use std::path::Path;

/// Founds a cluster, and returns its id. `options` are those of the store's core 0. Its
/// timestamps begin at `bound_ms`, if there is one, even if its clocks are behind that.
///
/// The store's identity and the first regions become durable in one write: after a crash there is
/// either a cluster, or a directory in which one can be founded.
///
/// # Errors
/// When the directory belongs to a cluster, or holds what is left of a store. Nothing is changed
/// then.
pub fn found(
    options: EngineOptions,
    bound_ms: Option<u64>,
) -> LocalBoxFuture<'static, Result<u64, ShardError>> {
    Box::pin(found_in(options, bound_ms))
}

async fn found_in(options: EngineOptions, bound_ms: Option<u64>) -> Result<u64, ShardError> {
    let data_dir = options.data_dir.clone();
    let examined = pinion_engine::examine(&data_dir).await?;
    for log in examined.cores.into_values() {
        refuse_used(&Structures::decode(&log?.recovered.structures)?)?;
    }
    refuse_remains(&data_dir, examined.regions.len()).await?;
    AllLogs::default().judge(&data_dir, None, &[]).await?.clear(&data_dir).await?;
    let (engine, _) = Opening::open(options).await?.finish(|_| false).await?;
    let (cluster, token) = (pinion_runtime::random_u64().max(1), pinion_runtime::random_u64());
    let identity = Identity { cluster, store: StoreId(1), token };
    let regions = engine.bootstrap(identity.encode(), first_regions(identity.store)).await?;
    if let Some((bound_ms, system)) = bound_ms.zip(regions.first()) {
        let record = TimestampBound { bound_ms }.encode_over(None).expect("it replaces no record");
        let (mut batch, key) = (WriteBatch::new(), metadata::timestamp_bound_key());
        batch.put_parts(ColumnFamily::Default, &key, [&value::envelope(None), &record]);
        system.tree.write(&batch, INITIAL_POSITION);
        engine.flush_region(system.id).await?;
    }
    engine.close().await?;
    Ok(cluster)
}

fn refuse_used(structures: &Structures) -> Result<(), ShardError> {
    match structures.identity {
        Some(Identity { store, cluster, .. }) if store != StoreId(0) => {
            Err(ShardError::IsMember { store, cluster })
        }
        Some(_) => Err(ShardError::IsJoining),
        None => Ok(()),
    }
}

/// Refuses a directory that has data but does not say whose it is: the log that said so is lost.
/// `regions` is how many regions the logs that are there name.
pub(super) async fn refuse_remains(data_dir: &Path, regions: usize) -> Result<(), ShardError> {
    if regions == 0 && !has_tables(data_dir).await? {
        return Ok(());
    }
    Err(without_identity(data_dir))
}

pub(super) fn without_identity(data_dir: &Path) -> ShardError {
    ShardError::Identity(format!(
        "{} holds data, but the log of core 0, which says whose data it is, is missing: restore \
         it, or give the store an empty directory",
        data_dir.display()
    ))
}

async fn has_tables(data_dir: &Path) -> Result<bool, ShardError> {
    let directory = pinion_engine::regions_directory(data_dir);
    for region in entries(&directory).await? {
        let files = entries(&directory.join(region)).await?;
        if files.iter().any(|name| Path::new(name).extension().is_some_and(|end| end == "sst")) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The names in a directory; none where there is no such directory.
pub(super) async fn entries(directory: &Path) -> Result<Vec<String>, ShardError> {
    match fs::read_dir(directory).await {
        Ok(entries) => Ok(entries.into_iter().map(|entry| entry.name).collect()),
        Err(error) if error.kind() == NotFound => Ok(Vec::new()),
        Err(error) => Err(pinion_engine::Error::io(directory, error).into()),
    }
}

/// The regions of a new store: cut at the zones' borders, so that no region has keys of two.
fn first_regions(store: StoreId) -> Vec<NewTree> {
    let raw = vec![Zone::Raw.prefix()];
    let transactional = vec![Zone::Transactional.prefix()];
    let bounds =
        [(Vec::new(), raw.clone()), (raw, transactional.clone()), (transactional, Vec::new())];
    let mut regions = Vec::new();
    for (number, (start, end)) in (0u64..).zip(bounds) {
        let peer = pinion_types::Peer { id: PeerId(2 * number + 2), store, ..Default::default() };
        let id = RegionId(2 * number + 1);
        let region = Region { id, start, end, epoch: Epoch::INITIAL, peers: vec![peer] };
        let meta = Meta { region: region.clone(), own: peer.id, ..Meta::default() };
        regions.push(NewTree::of_split(&region, meta.encode()));
    }
    regions
}
