//! The beginnings of one turn take their timestamps from one question, which is asked after them.

use super::while_in_time;
use crate::{Cluster, Error};
use pinion_capnp::txn::TIMESTAMPS_MAX;
use pinion_runtime::{Instant, spawn};
use pinion_types::Timestamp;
use std::cell::RefCell;
use std::pin::pin;

/// Takes a timestamp, or `None` after the deadline.
type End = Box<dyn FnOnce(Option<Result<Timestamp, Error>>)>;

#[derive(Default)]
pub(super) struct Timestamps(RefCell<Vec<(Instant, End)>>);

impl Cluster {
    /// Calls `end` with a timestamp that is issued after this call, or with `None` at the deadline.
    #[doc(hidden)]
    pub fn list_timestamp(
        &self,
        deadline: Instant,
        end: impl FnOnce(Option<Result<Timestamp, Error>>) + 'static,
    ) {
        self.add_timestamp_row(deadline, Box::new(end));
    }

    fn add_timestamp_row(&self, deadline: Instant, end: End) {
        let mut rows = self.txn_lists.timestamps.0.borrow_mut();
        // Each task takes as many rows as a question has timestamps.
        if rows.len().is_multiple_of(TIMESTAMPS_MAX as usize) {
            spawn(self.clone().send_timestamp_rows());
        }
        rows.push((deadline, end));
    }

    async fn send_timestamp_rows(self) {
        let mut rows: Vec<(Instant, End)> = self.txn_lists.timestamps.0.take();
        if rows.len() > TIMESTAMPS_MAX as usize {
            self.txn_lists.timestamps.0.replace(rows.split_off(TIMESTAMPS_MAX as usize));
        }
        let count: u32 = u32::try_from(rows.len()).expect("a question has few timestamps");
        let latest = rows.iter().map(|row| row.0).fold(pinion_runtime::now(), Instant::max);
        let end_late = |now: Instant| {
            rows.extract_if(.., |row| row.0 <= now).for_each(|(_, end)| end(None));
            rows.iter().map(|row| row.0).min()
        };
        let asking = pin!(self.first_of(count, latest));
        let Some(first) = while_in_time(&self.known.timer, asking, end_late).await else { return };
        for (place, (_, end)) in (0..).zip(rows) {
            end(Some(first.clone().map(|first| Timestamp(first.0 + place))));
        }
    }
}
