//! Finding the timestamp of the time until which a restore goes.

use super::choice::has_commit_in;
use crate::dates::{Dates, utc};
use crate::history::History;
use crate::range::KeyRange;
use crate::{Destination, Error};
use pinion_types::time::Cut;
use pinion_types::{ClusterTime, Timestamp};

/// The timestamp that divides the commits in a range of keys at `time`. It may be out of the
/// backups' reach.
///
/// # Errors
/// If the destination cannot tell on which side a commit is.
pub(super) async fn timestamp_of(
    destination: &Destination,
    time: ClusterTime,
    range: &KeyRange,
) -> Result<Timestamp, Error> {
    let history = History::of(destination).await?;
    let (Some(first), Some(last)) = (history.spans().first(), history.last()) else {
        return Ok(time.nominal_timestamp());
    };
    let dates = Dates::read(destination).await?;
    let Cut { before, unsure_through } = dates.cut(time);
    let is_out_of_reach = before > last.through || unsure_through < first.after;
    if unsure_through <= before
        || is_out_of_reach
        || (history.reach(before) >= unsure_through
            && !has_commit_in(&history, (before, unsure_through), range).await?)
    {
        return Ok(before);
    }
    let nominal = time.nominal_timestamp();
    let through = unsure_through.min(last.through);
    let mut choices = Vec::new();
    if before >= first.after {
        choices.push(format!("--until {before} has no later commit, but may lack earlier ones"));
    }
    if (before.max(first.after)..through).contains(&nominal) {
        choices.push(format!(
            "--until {nominal} is that time if no stop, pause or wrong clock had made the \
             timestamps lag"
        ));
    }
    choices.push(format!("--until {through} lacks no earlier commit, but may have later ones"));
    Err(Error::Undated { wanted: utc(time), choices })
}
