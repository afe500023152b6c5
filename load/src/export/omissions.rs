//! What an export leaves out: times to live, the keys of the other families, and leases.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_client::{Cluster, Error, Remaining, Scan};
use pinion_common::failure::warn;
use pinion_types::ColumnFamily;

/// Keys that are asked for their time to live at most. A scan does not tell it.
const ASKED_MAX: usize = 1024;

/// Whether the keys of an export without times to live have any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry {
    /// None of so many keys expires.
    None(usize),
    Found,
    /// The export has more keys than were asked.
    Unknown,
}

impl Expiry {
    /// Takes the next keys of the export into account.
    pub(super) async fn after(
        self,
        client: &Cluster,
        family: ColumnFamily,
        mut keys: impl Iterator<Item = &[u8]>,
    ) -> Result<Self, Error> {
        let Self::None(asked) = self else { return Ok(self) };
        let first: Vec<_> = keys.by_ref().take(ASKED_MAX - asked).collect();
        let times = stream::iter(&first).map(|key| client.time_to_live(family, key));
        let times: Vec<_> = times.buffer_unordered(super::TTL_CALLS_MAX).try_collect().await?;
        Ok(match times.iter().any(|time| matches!(time, Remaining::For(_))) {
            true => Self::Found,
            false if keys.next().is_some() => Self::Unknown,
            false => Self::None(asked + first.len()),
        })
    }

    /// Warns of it. `is_reported` is whether the command's last line mentions times to live.
    pub(super) fn warn(self, is_reported: bool) {
        let which = match self {
            Self::Found => "some of the keys expire, but their",
            Self::Unknown if !is_reported => "if some of the keys expire, their",
            _ => return,
        };
        warn(format_args!("warning: {which} times to live are not exported; --with-ttl adds them"));
    }
}

/// Warns if the default family was exported, and another one has keys in the range too.
pub(super) async fn warn_of_families(
    client: &Cluster,
    exported: ColumnFamily,
    (start, end): (&[u8], &[u8]),
) -> Result<(), Error> {
    if exported != ColumnFamily::Default {
        return Ok(());
    }
    for (family, name) in [(ColumnFamily::Lock, "lock"), (ColumnFamily::Write, "write")] {
        let mut rest = Some(start.to_vec());
        while let Some(start) = rest {
            let scan = Scan { family, start, end: end.to_vec(), limit: 1, ..Scan::default() };
            let page = client.scan(scan).await?;
            if page.pairs.iter().next().is_some() {
                warn(format_args!(
                    "warning: the keys of the family {name} are not exported; --cf {name} has them"
                ));
                break;
            }
            rest = page.resume.filter(|resume| end.is_empty() || resume.as_slice() < end);
        }
    }
    Ok(())
}

/// Warns if the client sees any lease. An export also works where the stores know no leases.
pub(super) async fn warn_of_leases(client: &Cluster) {
    if client.leases().await.is_ok_and(|leases| !leases.is_empty()) {
        warn(
            "warning: leases are not exported, so their keys do not expire after an import; \
             `pinion backup` keeps them",
        );
    }
}
