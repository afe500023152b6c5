//! Transactions that overwrite and delete values which compress, most of them large.
//!
//! The keys lie in groups, and each group is a region. A writer owns some keys of every group, so
//! no key has two writes in flight. The model is that of the raw keys; a transaction is its batch.

use anyhow::{Result, ensure};
use pinion_client::{At, Cluster, TxnOptions, Zone};
use pinion_workload::model::{KeyIndex, Kind, Observed};
use pinion_workload::{Model, Random, Session, value};
use std::time::Duration;

pub(crate) const WRITERS: usize = 4;
/// Large values go to so many groups.
pub(crate) const LARGE_GROUPS: usize = 3;
const GROUP_KEYS: usize = 4 * WRITERS;
/// A document is so many copies of one value.
const COPIES: usize = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// What a writer writes.
#[derive(Clone, Copy)]
pub(crate) enum Writer {
    /// The writer with this number changes keys of one or more regions, with up to 64 KiB each.
    Large(usize),
    /// The only writer changes one key at a time, with a small value. That fills the log with
    /// padding, which makes a single store write its archive.
    Sparse,
}

/// Makes the regions, and returns the model of their keys.
pub(crate) async fn prepare(cluster: &Cluster, groups: usize) -> Result<Model> {
    let keys: Vec<_> =
        (0..groups * GROUP_KEYS).map(|it| format!("d{it:06}").into_bytes()).collect();
    let borders: Vec<_> = keys.iter().step_by(GROUP_KEYS).skip(1).cloned().collect();
    cluster.split_in(Zone::Transactional, &borders).await?;
    Ok(Model::new(keys))
}

/// Commits transactions until the session stops, or one has an error that a retry does not fix.
pub(crate) async fn write(
    session: &Session,
    cluster: &Cluster,
    writer: Writer,
    mut random: Random,
) -> Result<()> {
    while !session.stopped() {
        let transaction = cluster.begin(TxnOptions::default()).await?;
        let drawn = writer.draw(session.model.borrow().key_count(), &mut random);
        let batch = session.model.borrow_mut().begin_write(&drawn);
        for ((index, version), (_, kind)) in batch.iter().zip(drawn) {
            let key = session.model.borrow().key(*index).to_vec();
            let len = match writer {
                Writer::Large(_) => [256, 2048, 16_000][random.index(3)],
                Writer::Sparse => 1,
            };
            let value = value::encode(&key, *version, u32::try_from(random.below(len))?);
            match kind {
                Kind::Put => transaction.put(&key, &value.repeat(COPIES))?,
                Kind::Delete => transaction.delete(&key)?,
            }
        }
        match transaction.commit().await {
            Ok(_) => session.model.borrow_mut().acknowledge(&batch),
            Err(error) if error.is_retryable() => {
                session.model.borrow_mut().refuse(&batch)?;
                pinion_runtime::sleep(RETRY_PAUSE).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

impl Writer {
    fn draw(self, keys: usize, random: &mut Random) -> Vec<(KeyIndex, Kind)> {
        let Self::Large(number) = self else {
            return vec![(KeyIndex(random.index(keys)), Kind::Put)];
        };
        let first = random.index(LARGE_GROUPS);
        let groups = first..=first + random.index(LARGE_GROUPS);
        let write = |group| {
            let own = random.index(GROUP_KEYS / WRITERS) * WRITERS + number;
            let kind = if random.below(8) == 0 { Kind::Delete } else { Kind::Put };
            (KeyIndex(group % LARGE_GROUPS * GROUP_KEYS + own), kind)
        };
        groups.map(write).collect()
    }
}

/// Compares all keys with the model, while nobody writes. The read decides open transactions.
pub(crate) async fn verify(model: &mut Model, cluster: &Cluster) -> Result<()> {
    let keys: Vec<_> = (0..model.key_count()).map(|it| model.key(KeyIndex(it)).to_vec()).collect();
    let read = async || cluster.snapshot(At::Now).await?.batch_get(&keys).await;
    let documents = match read().await {
        // The wait for the locks of open transactions may outlast a short retention.
        Err(error) if error.is_retryable() => read().await?,
        documents => documents?,
    };
    let mut observed = vec![Observed::Absent; keys.len()];
    for (index, document) in documents.iter().enumerate() {
        let Some(document) = document else { continue };
        let violation = |what: &str| model.violation(KeyIndex(index), what);
        let value = &document[..document.len() / COPIES];
        ensure!(*document == value.repeat(COPIES), violation("the copies of its value differ"));
        let version = value::decode(&keys[index], value).map_err(|what| violation(&what))?;
        observed[index] = Observed::Version(version);
    }
    Ok(model.settle(&observed)?)
}
