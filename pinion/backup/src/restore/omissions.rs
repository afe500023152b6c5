//! Lists the parts of the old cluster that a restore leaves out, because no backup has them or
//! because its caller has chosen an earlier time.

use super::access::RestoredAccess;
use super::{RestoreOptions, Until};
use crate::Error;
use crate::history::History;
use crate::reader::Reader;
use pinion_client::{Timestamp, Zone};

/// Users that one sentence names at most.
const NAMES_MAX: usize = 10;

/// Something that a restore has left out.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Omission {
    /// `later_commits`, `later_raw_writes`, `users`, `withdrawn_rights`, `tokens`, `leases` or
    /// `ended_leases`.
    pub kind: &'static str,
    /// A sentence that says how to get it, if there is a way.
    pub text: String,
}

pub(super) async fn find(
    Reader { destination, manifest }: Reader<'_>,
    options: &RestoreOptions,
    RestoredAccess { users, narrowed, .. }: &RestoredAccess,
) -> Result<Vec<Omission>, Error> {
    let mut found = Vec::new();
    let mut add = |kind, text| found.push(Omission { kind, text });
    let made = Timestamp(manifest.start.timestamp);
    let (time, has) =
        (crate::utc(manifest.start.time()), |zone| options.zones().any(|it| it == zone));
    // A restore that was begun with only a backup's name is continued until that backup's time.
    let is_time_of_backup = match options.until {
        None => options.backup.is_some(),
        Some(until) => options.recorded_backup.is_some() && until == Until::Timestamp(made),
    };
    if is_time_of_backup
        && has(Zone::Transactional)
        && let Some(end) = History::of(destination).await?.end_of_commits()
        && end > made
    {
        let text = format!(
            "the commits after {time} are not restored; the destination has commits until {}, \
             which --until restores",
            crate::Dates::for_messages(destination).await.text(end)
        );
        add("later_commits", text);
    }
    if options.until.is_some() && has(Zone::Raw) {
        let text = format!(
            "the raw keys are those of the backup of {time}: later raw writes are not restored"
        );
        add("later_raw_writes", text);
    }
    if !options.has_users() {
        return Ok(found);
    }
    if manifest.configuration.access.is_none() && users.is_empty() {
        let text = "if the old cluster had users, roles or revocations, they are not restored: \
                    an earlier release has made this backup";
        add("users", text.to_owned());
    }
    if !narrowed.is_empty() {
        let named = narrowed[..narrowed.len().min(NAMES_MAX)].join(", ");
        let more = if narrowed.len() > NAMES_MAX { " and others" } else { "" };
        let text = format!(
            "rights that were withdrawn after the backup are not restored: those of {named}{more}"
        );
        add("withdrawn_rights", text);
    }
    if users.tokens > 0 {
        let text = format!(
            "the users' tokens ({}) are in no backup; `pinion token create` makes new ones",
            users.tokens
        );
        add("tokens", text);
    }
    Ok(found)
}
