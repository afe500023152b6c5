//! Choosing the users, roles, limits and quotas of a restore. It grants nothing that the
//! destination's newest access table denies, whichever backup and time it restores.
//!
//! That table is in the backup, in a later backup, or in the follower's file. A restore that
//! reaches its time takes it as it is. One of an earlier time takes what it shares with the
//! backup's table, and so brings no right that was granted later either.

use super::RestoreOptions;
use crate::followed;
use crate::format::access::AccessFile;
use crate::format::manifest::Manifest;
use crate::format::names::MANIFEST;
use crate::format::revocations::RevocationFile;
use crate::history::History;
use crate::limits::{SavedQuota, quotas_of};
use crate::lineage::time_of_backup;
use crate::progress::Observer;
use crate::reader::Reader;
use crate::users::Users;
use crate::{Dates, Error, Event};
use pinion_security::{Digest, Table};
use pinion_types::Timestamp;
use std::collections::{BTreeMap, BTreeSet};

/// What a restore may add to its cluster's access table.
pub(super) struct RestoredAccess {
    pub(super) users: Users,
    pub(super) quotas: BTreeMap<String, SavedQuota>,
    /// All revocations that the destination knows. They are for good.
    pub(super) revoked: BTreeSet<Digest>,
    /// The backup's users who get fewer rights than they had then, or are left out.
    pub(super) narrowed: Vec<String>,
}

/// An access table of a destination.
#[derive(Clone, Default)]
struct Saved {
    table: Table,
    tokens: u64,
    /// A restore to this time or a later one takes the table as it is.
    since: Timestamp,
}

/// What the files from a backup on say about access.
struct Survey {
    newest: Saved,
    /// The time of the last file whose table was read.
    read_until: Timestamp,
    /// Why a later file was not.
    unreadable: Option<Error>,
    revoked: BTreeSet<Digest>,
}

impl RestoredAccess {
    /// Works it out for a restore that replays the changes `until` a time, or none. Fails if there
    /// are users to restore, and the newest table cannot be read.
    pub(super) async fn plan(
        reader: Reader<'_>,
        options: &RestoreOptions,
        until: Option<Timestamp>,
        observer: Observer<'_>,
    ) -> Result<Self, Error> {
        // Without a chosen time or backup, the restore is of all that is saved.
        let time = until.or(options.backup.map(|_| Timestamp(reader.manifest.start.timestamp)));
        let own = Saved::of_backup(reader.manifest).unwrap_or_default();
        let Survey { newest, read_until, unreadable, revoked } = Survey::of(reader, &own).await?;
        let (mut table, tokens) = if time.is_none_or(|time| newest.since <= time) {
            (newest.table.clone(), newest.tokens)
        } else {
            (own.table.narrowed_to(&newest.table), own.tokens)
        };
        // A follower of 0.6.0 has saved removals, but no table.
        let mut known = Table::default();
        known.revoked = revoked;
        let removed_at = |table: &Table, user: &str| table.removed_at(None, user);
        table.users.retain(|user, _| removed_at(&known, user) <= removed_at(&newest.table, user));
        table.limits.retain(|user, _| table.users.contains_key(user));

        let grants_rights = options.has_users() && !table.users.is_empty();
        match unreadable {
            Some(error) if grants_rights => return Err(Error::NewestAccess(Box::new(error))),
            Some(error) => observer(Event::Notice(format!(
                "warning: revocations and users after this backup may be missing: {error}"
            ))),
            None => {}
        }
        if grants_rights
            && time.is_some_and(|time| time > read_until)
            && followed::times::<AccessFile>(reader.destination).await?.is_empty()
        {
            observer(Event::Notice(format!(
                "warning: the users have their rights of {}, because `follow` of an earlier \
                 release has saved no later ones: check `pinion user list` and `pinion role list`",
                Dates::for_messages(reader.destination).await.text(read_until)
            )));
        }
        let narrowed = own.table.users_narrowed_in(&table).map(str::to_owned).collect();
        let quotas = quotas_of(&table);
        let mut users = Users::of(table);
        users.tokens = tokens;
        Ok(Self { users, quotas, revoked: known.revoked, narrowed })
    }
}

impl Saved {
    fn new(users: &Users, quotas: &BTreeMap<String, SavedQuota>, since: Timestamp) -> Self {
        Self { table: users.table(quotas), tokens: users.tokens, since }
    }

    fn of_backup(Manifest { start, configuration, .. }: &Manifest) -> Option<Self> {
        let users = configuration.access.as_ref()?;
        Some(Self::new(users, &configuration.quotas, Timestamp(start.timestamp)))
    }
}

impl Survey {
    async fn of(reader: Reader<'_>, own: &Saved) -> Result<Self, Error> {
        let mut survey = Self {
            newest: own.clone(),
            read_until: Timestamp(reader.manifest.start.timestamp),
            unreadable: None,
            revoked: own.table.revoked.clone(),
        };
        let damaged_at = survey.read_later_backups(reader).await?;
        match followed::newest_for::<RevocationFile>(reader, Timestamp::ZERO).await {
            Err(error) if error.is_damage() || error.needs_key() => {
                return Err(Error::RevocationFile(Box::new(error)));
            }
            read => survey.revoked.extend(read?.into_iter().flat_map(|(_, file)| file.revoked)),
        }
        match followed::newest_for::<AccessFile>(reader, survey.read_until).await {
            Ok(Some((written, file))) => {
                // The follower writes a table before the commits that it has read by then.
                let last = History::of(reader.destination).await?.last();
                let since = last.map_or(written, |last| last.through.min(written));
                let (users, quotas) = file.into_parts();
                survey.add(Saved::new(&users, &quotas, since), written);
                survey.unreadable.take_if(|_| damaged_at < written);
            }
            Ok(None) => {}
            Err(error) if error.is_damage() || error.needs_key() => survey.unreadable = Some(error),
            Err(error) => return Err(error),
        }
        Ok(survey)
    }

    /// Returns the time of the last backup that is damaged, or the greatest if that is unknown.
    async fn read_later_backups(
        &mut self,
        Reader { destination, manifest }: Reader<'_>,
    ) -> Result<Timestamp, Error> {
        let mut damaged_at = Timestamp::MAX;
        for id in destination.backups().await?.into_iter().filter(|id| *id > manifest.id()) {
            match destination.record::<Manifest>(id, MANIFEST).await {
                Ok(Some(later)) if later.start.cluster == manifest.start.cluster => {
                    if let Some(saved) = Saved::of_backup(&later) {
                        self.add(saved, Timestamp(later.start.timestamp));
                        self.unreadable = None;
                    }
                }
                Ok(_) => {}
                // That may be why the caller has chosen an older backup.
                Err(error) if error.is_damage() => {
                    let time = time_of_backup(destination, id).await.ok().flatten();
                    damaged_at = time.unwrap_or(Timestamp::MAX);
                    self.unreadable = Some(error);
                }
                Err(error) if error.needs_key() => {
                    return Err(Error::LaterRevocations { backup: id, error: Box::new(error) });
                }
                Err(error) => return Err(error),
            }
        }
        Ok(damaged_at)
    }

    /// Takes the table of the next file. A backup that was continued has read its table long after
    /// its timestamp, so versions decide. Backups of 0.6.0 have none.
    fn add(&mut self, saved: Saved, written: Timestamp) {
        self.revoked.extend(&saved.table.revoked);
        self.read_until = written;
        if saved.table.version == 0 || saved.table.version > self.newest.table.version {
            self.newest = saved;
        }
    }
}
