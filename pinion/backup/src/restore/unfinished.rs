//! The record that a cluster has of a restore, from before its first key until after its last one.
//!
//! It says what is restored: `BACKUP[.until-TIMESTAMP][.raw|.txn][.no-settings][.PART]`. The part
//! is `prefix-HEX` or `range-HEX-HEX`. The timestamp is there if the caller has chosen a time. A
//! caller who names only a backup chooses the time of that backup.

use super::part::RestorePart;
use super::{RestoreOptions, Until};
use crate::progress::Observer;
use crate::retry::patiently;
use crate::{BackupId, Error, Event};
use pinion_client::{Cluster, Error as ClientError, Timestamp, Zone};
use std::fmt;

/// A restore that runs, or was interrupted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnfinishedRestore {
    /// The backup from which it began.
    backup: BackupId,
    /// The time to which it brings the transactional keys.
    until: Option<Timestamp>,
    zone: Option<Zone>,
    part: Option<RestorePart>,
    settings: bool,
}

impl UnfinishedRestore {
    pub(super) fn new(backup: BackupId, until: Option<Timestamp>, asked: &RestoreOptions) -> Self {
        let part = asked.part.clone();
        Self { backup, until, zone: asked.zone, part, settings: asked.settings }
    }

    fn name(&self) -> String {
        let until = self.until.map_or_default(|until| format!(".until-{}", until.0));
        let zone = self.zone.map_or("", |zone| if zone == Zone::Raw { ".raw" } else { ".txn" });
        let settings = if self.settings { "" } else { ".no-settings" };
        let part = self.part.as_ref().map_or_default(|part| format!(".{part}"));
        format!("{}{until}{zone}{settings}{part}", self.backup)
    }

    /// The options of `pinion restore` that repeat it when its record is gone.
    pub(super) fn arguments(&self) -> String {
        let mut words = vec![format!("--continue --backup {}", self.backup)];
        words.extend(self.until.map(|until| format!("--until {}", until.0)));
        let kind = |zone| if zone == Zone::Raw { "raw" } else { "txn" };
        words.extend(self.zone.map(|zone| format!("--only {}", kind(zone))));
        words.extend((!self.settings).then(|| "--no-settings".to_owned()));
        let has_all_keys = self.zone.is_none() && self.part.is_none();
        words.extend(has_all_keys.then(|| "--no-users".to_owned()));
        words.extend(self.part.as_ref().map(RestorePart::arguments));
        words.join(" ")
    }

    fn of_name(name: &str) -> Option<Self> {
        let mut words = name.split('.');
        let mut found = Self::new(words.next()?.parse().ok()?, None, &RestoreOptions::default());
        for word in words {
            match word.split_once('-').unwrap_or((word, "")) {
                ("until", number) => found.until = Some(Timestamp(number.parse().ok()?)),
                ("raw", "") => found.zone = Some(Zone::Raw),
                ("txn", "") => found.zone = Some(Zone::Transactional),
                ("no", "settings") => found.settings = false,
                _ => found.part = Some(RestorePart::of_word(word)?),
            }
        }
        (found.name() == name).then_some(found)
    }

    /// Whether this restore has all keys that the other one writes.
    fn covers(&self, other: &Self) -> bool {
        let theirs = RestorePart::keys(other.part.as_ref());
        let has_keys = RestorePart::keys(self.part.as_ref()).intersection(&theirs) == Some(theirs);
        has_keys && self.zone.is_none_or(|zone| other.zone == Some(zone))
    }

    /// Records it in the place of the earlier ones that it covers. Returns whether there was one.
    pub(super) async fn begin(&self, cluster: &Cluster, earlier: &[Self]) -> Result<bool, Error> {
        self.set(cluster, true).await?;
        for other in earlier.iter().filter(|other| *other != self && self.covers(other)) {
            other.end(cluster).await?;
        }
        Ok(earlier.iter().any(|other| self.covers(other)))
    }

    pub(super) async fn end(&self, cluster: &Cluster) -> Result<(), Error> {
        self.set(cluster, false).await
    }

    async fn set(&self, cluster: &Cluster, is_unfinished: bool) -> Result<(), Error> {
        let name = self.name();
        unless_unable(patiently(async || cluster.record_restore(&name, is_unfinished).await).await)
            .map(drop)
    }
}

impl fmt::Display for UnfinishedRestore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the restore of ")?;
        if self.zone.is_some() || self.part.is_some() {
            write!(f, "a part of ")?;
        }
        write!(f, "backup {}", self.backup)?;
        self.until.map_or(Ok(()), |until| write!(f, " until timestamp {until}"))
    }
}

/// The unfinished restores of a cluster.
pub(crate) async fn read(cluster: &Cluster) -> Result<Vec<UnfinishedRestore>, Error> {
    let all = unless_unable(patiently(async || cluster.unfinished_restores().await).await)?;
    Ok(all.iter().filter_map(|name| UnfinishedRestore::of_name(name)).collect())
}

/// A restore goes on without records if its caller has the rights to only a prefix.
fn unless_unable(answer: Result<Vec<String>, ClientError>) -> Result<Vec<String>, Error> {
    match answer {
        Err(ClientError::Denied(_)) => Ok(Vec::new()),
        answer => Ok(answer?),
    }
}

/// Adds what the options of a continued restore leave open, from the restore that they fit.
pub(super) fn complete(
    asked: &RestoreOptions,
    all: &[UnfinishedRestore],
    observer: Observer<'_>,
) -> Result<RestoreOptions, Error> {
    let mut options = asked.clone();
    let fits = |it: &&UnfinishedRestore| {
        asked.continues
            && asked.backup.is_none_or(|backup| backup == it.backup)
            && (asked.part.is_none() || asked.part == it.part)
            && (asked.zone.is_none() || asked.zone == it.zone)
            && (asked.until.is_none() || it.zone != Some(Zone::Raw))
    };
    let fitting: Vec<_> = all.iter().filter(fits).collect();
    let same = fitting.iter().find(|it| it.part == asked.part && it.zone == asked.zone);
    let found = match (same, &fitting[..]) {
        (_, []) => return Ok(options),
        (Some(found), _) | (None, [found]) => *found,
        _ => return Err(Error::WhichRestore(fitting.iter().map(|it| it.name()).collect())),
    };
    observer(Event::Notice(format!("continuing {found}")));
    options.part.clone_from(&found.part);
    options.recorded_backup = Some(found.backup);
    options.until = asked.until.or(found.until.map(Until::Timestamp));
    options.zone = found.zone;
    options.settings &= found.settings;
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_reads_back() {
        let name = "20261229T014506Z-0a40001.until-9.txn.no-settings.prefix-612f";
        let backup = "20261229T014506Z-0a40001".parse().unwrap();
        let options =
            RestoreOptions::default().only(Zone::Transactional).settings(false).users(true);
        let record = UnfinishedRestore::new(backup, Some(Timestamp(9)), &options.prefix(b"a/"));
        let rest = "--until 9 --only txn --no-settings --hex --prefix=612f";
        assert_eq!(record.arguments(), format!("--continue --backup {backup} {rest}"));
        assert_eq!(UnfinishedRestore::of_name(name), Some(record));
        for foreign in ["drill", &format!("{name}0"), &format!("{name}é")] {
            assert_eq!(UnfinishedRestore::of_name(foreign), None);
        }
    }

    #[test]
    fn the_record_of_a_range_reads_back_and_covers_what_is_within_it() {
        let backup = "20261229T014506Z-0a40001";
        let of = |part: &str| UnfinishedRestore::of_name(&format!("{backup}{part}")).unwrap();
        let options = RestoreOptions::default().range(b"a\0", b"");
        assert_eq!(
            of(".range-6100-"),
            UnfinishedRestore::new(backup.parse().unwrap(), None, &options)
        );
        assert!(of(".range--63").covers(&of(".prefix-62")) && of("").covers(&of(".range--63")));
        assert!(!of(".range--63").covers(&of(".range-62-")));
    }
}
