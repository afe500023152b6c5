//! Judges a restore by what the cluster had, and by the names of the destination's files.

use super::super::{Client, Pairs, raw, transactional};
use super::{below, up_to_ms};
use crate::support::destination::{Files, MemoryDestination};
use pinion_backup::{BackupId, Error, RestoreOptions, Restored, Until};
use pinion_client::{At, ColumnFamily, Timestamp};
use pinion_runtime::time::timeout;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Default)]
pub(super) struct BackupHistory {
    /// The transactional and the raw keys from each timestamp on.
    pub(super) states: Vec<(Timestamp, Pairs, Pairs)>,
    /// The backups whose commands have succeeded.
    pub(super) backups: BTreeMap<BackupId, Timestamp>,
    /// The paths of the files that were removed or damaged.
    pub(super) harmed: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum RestoreTarget {
    Newest,
    Named(BackupId),
    Until(Timestamp),
    Latest,
}

/// A restore from the destination as it was at some step.
pub(super) struct RestoreCase {
    pub(super) files: Files,
    pub(super) asked: RestoreTarget,
    pub(super) past: BackupHistory,
}

/// The backups that have a manifest, the oldest first.
fn finished(files: &Files) -> Vec<BackupId> {
    files.keys().filter_map(|path| path.strip_suffix("/manifest")?.parse().ok()).collect()
}

/// The first and the last timestamp in the name of each change file.
fn spans(files: &Files) -> impl Iterator<Item = (Timestamp, Timestamp)> {
    files.keys().filter_map(|path| {
        let (after, through) = path.strip_prefix("changes/")?.split_once('.')?.0.split_once('-')?;
        Some((Timestamp(after.parse().ok()?), Timestamp(through.parse().ok()?)))
    })
}

/// How far the change files lead from a timestamp.
pub(super) fn followed(files: &Files, from: Timestamp) -> Timestamp {
    spans(files)
        .fold(from, |end, (after, through)| if after <= end { end.max(through) } else { end })
}

/// The backups that can be restored, the oldest first.
pub(super) async fn whole(files: &Files) -> Vec<(BackupId, Timestamp)> {
    let mut backups = files.clone();
    backups.retain(|path, _| !path.starts_with("changes/"));
    let (source, mut found) = (MemoryDestination::of(&backups), Vec::new());
    for id in finished(files) {
        let verified = pinion_backup::verify(&source, Some(id), &drop).await;
        found.extend(verified.ok().map(|summary| (id, summary.timestamp)));
    }
    found
}

impl BackupHistory {
    pub(super) fn times(&self) -> Vec<Timestamp> {
        self.states.iter().map(|state| state.0).collect()
    }

    /// Takes back the commits between two timestamps: the cluster has lost them, and no file has
    /// them. Their raw keys stay, since a continued backup may have read them.
    pub(super) fn forget(&mut self, after: Timestamp, before: Timestamp) {
        let kept = self.since(after)[0].1.clone();
        for state in self.states.iter_mut().filter(|it| after < it.0 && it.0 < before) {
            state.1.clone_from(&kept);
        }
    }

    /// The state of a timestamp, and all later ones.
    fn since(&self, time: Timestamp) -> &[(Timestamp, Pairs, Pairs)] {
        &self.states[self.states.partition_point(|state| state.0 <= time) - 1..]
    }

    /// Whether an error names a harmed file, or a backup that the files do not have.
    pub(super) fn explains(&self, error: &Error, files: &Files) -> bool {
        match error {
            Error::NoBackup { .. } => finished(files).is_empty(),
            Error::NoSuchBackup { file } => !files.contains_key(file),
            error => self.harmed.iter().any(|path| error.to_string().contains(path)),
        }
    }
}

impl RestoreCase {
    /// Restores into an empty cluster, and empties that again. Returns whether it has succeeded.
    pub(super) async fn judge(&self, client: &Client) -> bool {
        let past = &self.past;
        let (source, plain) = (MemoryDestination::of(&self.files), RestoreOptions::default());
        let mut options = match self.asked {
            RestoreTarget::Newest => plain,
            RestoreTarget::Named(id) => plain.backup(id),
            RestoreTarget::Until(time) => plain.until(Until::Timestamp(time)),
            RestoreTarget::Latest => plain.until(Until::Latest),
        };
        if below(3) == 0 {
            let slow = options.clone().bytes_per_second(50);
            drop(
                timeout(up_to_ms(3000), pinion_backup::restore(client, &source, &slow, &drop))
                    .await,
            );
            // What the killed restore has sent arrives meanwhile.
            pinion_runtime::sleep(super::SECOND).await;
            // The cluster knows what was asked, once the restore has begun to write.
            if !client.unfinished_restores().await.unwrap().is_empty() {
                options = RestoreOptions::default();
            }
            options = options.continues(true);
        }
        let outcome = pinion_backup::restore(client, &source, &options, &drop).await;
        let unfinished = client.unfinished_restores().await.unwrap();
        let (txn, raw) =
            (transactional(client, At::Now).await, raw(client, ColumnFamily::Default).await);
        match &outcome {
            Ok(restored) => {
                assert_eq!(unfinished, [] as [&str; 0]);
                assert_eq!(txn, past.since(restored.timestamp)[0].1, "{:?}", self.asked);
                assert!(past.since(restored.backup.timestamp).iter().any(|state| state.2 == raw));
                self.check_choice(restored, past);
            }
            Err(error) => {
                assert!(self.is_cause(error, past).await, "{:?}: {error}", self.asked);
                assert!(!unfinished.is_empty() || txn.is_empty() && raw.is_empty());
            }
        }
        for record in unfinished {
            client.record_restore(&record, false).await.unwrap();
        }
        client.delete_txn_range(b"", b"").await.unwrap();
        client.delete_range(ColumnFamily::Default, b"", b"").await.unwrap();
        outcome.is_ok()
    }

    fn check_choice(&self, restored: &Restored, past: &BackupHistory) {
        let Restored { backup, timestamp, left_out, .. } = restored;
        let end = spans(&self.files).map(|span| span.1).max().unwrap_or_default();
        let newest = *finished(&self.files).last().unwrap();
        let says = |kind| left_out.iter().any(|omission| omission.kind == kind);
        match self.asked {
            RestoreTarget::Newest => assert_eq!(backup.id, newest),
            RestoreTarget::Named(id) => assert_eq!(backup.id, id),
            RestoreTarget::Until(time) => assert_eq!(*timestamp, time),
            RestoreTarget::Latest => {
                let made = past.backups.get(&newest).copied().unwrap_or_default();
                assert!(*timestamp >= end.max(made), "{restored:?}");
            }
        }
        if matches!(self.asked, RestoreTarget::Newest | RestoreTarget::Named(_)) {
            assert_eq!(*timestamp, backup.timestamp);
            let is_kept = |state: &(Timestamp, _, _)| state.0 <= followed(&self.files, *timestamp);
            let later = past.since(*timestamp);
            let changed = later.iter().find(|state| state.1 != later[0].1);
            let is_chosen = matches!(self.asked, RestoreTarget::Named(_)) && says("later_commits");
            assert!(is_chosen || !changed.is_some_and(is_kept));
        } else {
            assert!(says("later_raw_writes"));
        }
    }

    async fn is_cause(&self, error: &Error, past: &BackupHistory) -> bool {
        let (files, whole) = (&self.files, whole(&self.files).await);
        let end = spans(files).map(|span| span.1).max().unwrap_or_default();
        match (error, self.asked) {
            (Error::OutOfReach { .. }, RestoreTarget::Until(time)) => {
                !whole.iter().any(|(_, made)| (*made..=followed(files, *made)).contains(&time))
            }
            (Error::LaterCommits { backup, .. }, RestoreTarget::Newest) => {
                let made = past.backups.get(backup).copied().unwrap_or_default();
                let is_later = |time: &Timestamp| made < *time && *time <= end;
                past.times().iter().any(is_later) || !past.harmed.is_empty()
            }
            (Error::Gap { .. }, RestoreTarget::Latest) => {
                whole.iter().all(|(_, made)| followed(files, *made) < end)
            }
            _ => past.explains(error, files),
        }
    }
}
