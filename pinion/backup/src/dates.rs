//! The dates of a destination's timestamps.
//!
//! A timestamp is no date: after a stop or a pause of its cluster it lags. So the follower saves
//! the cluster's [`Calendar`] beside the changes, and a restore until a time goes by that.

use crate::format::dates::DateFile;
use crate::{Destination, Error, followed};
use pinion_types::time::{Calendar, Cut};
use pinion_types::{ClusterTime, Timestamp};

/// The most dates that a destination keeps. A restart of the cluster adds about four.
const DATES_MAX: usize = 16_384;

/// When the timestamps of a destination's changes were issued.
#[derive(Debug, Default)]
pub struct Dates {
    calendar: Calendar,
    /// The cluster of the file. `None` if there is no file.
    cluster: Option<u64>,
}

impl Dates {
    /// Reads the dates for a message. A missing or damaged file counts as empty.
    pub async fn for_messages(destination: &Destination) -> Self {
        Box::pin(Self::read(destination)).await.unwrap_or_default()
    }

    /// A timestamp's time. Without a date it is the timestamp's own, which may be too early.
    pub fn time_of(&self, ts: Timestamp) -> ClusterTime {
        self.calendar.time_of(ts).map_or(ts.nominal_time(), |time| time.earliest)
    }

    /// The same in UTC, for people.
    pub fn text(&self, ts: Timestamp) -> String {
        utc(self.time_of(ts))
    }

    /// Reads the newest file, if there is one.
    pub(crate) async fn read(destination: &Destination) -> Result<Self, Error> {
        let newest = followed::newest::<DateFile>(destination, Timestamp::ZERO).await?;
        Ok(newest
            .map_or_default(|(_, it)| Self { calendar: it.calendar, cluster: Some(it.cluster) }))
    }

    /// Fails if the dates are of another cluster.
    pub(crate) fn check_cluster(&self, destination: &Destination, ours: u64) -> Result<(), Error> {
        let Some(end) = self.end().filter(|_| self.cluster != Some(ours)) else { return Ok(()) };
        Err(followed::of_other_cluster::<DateFile>(destination, end))
    }

    /// The last timestamp that has a date.
    pub(crate) fn end(&self) -> Option<Timestamp> {
        self.calendar.dates().last().map(|date| date.ts)
    }

    pub(crate) fn cut(&self, time: ClusterTime) -> Cut {
        self.calendar.cut(time)
    }

    /// Adds the present calendar of the cluster.
    pub(crate) fn extend(&mut self, cluster: u64, calendar: &Calendar) {
        self.calendar.extend(calendar);
        self.calendar.keep_last(DATES_MAX);
        self.cluster = Some(cluster);
    }

    /// Writes the file, and removes the earlier ones. It may be repeated after a failure.
    pub(crate) async fn save(&self, destination: &Destination) -> Result<(), Error> {
        let Some((cluster, end)) = self.cluster.zip(self.end()) else { return Ok(()) };
        followed::save(destination, &DateFile { cluster, calendar: self.calendar.clone() }, end)
            .await
    }
}

/// A time in UTC, for people.
pub fn utc(time: ClusterTime) -> String {
    pinion_security::utc_millis(time.since_epoch())
}
