//! The file in which a follower keeps the dates of timestamps, in the folder of the changes. Its
//! name has the last of those timestamps. The body is the cluster (8), and then for each date:
//!
//! | size | name | meaning |
//! | --- | --- | --- |
//! | 8 | timestamp | ascending |
//! | 8, 8 | earliest, latest | the cluster's time when it was issued, in Unix milliseconds |
//! | 1 | gap | 1 if the timestamps since the previous date have none, and otherwise 0 |

use super::{Fields, FormatError, Kind};
use crate::followed::Followed;
use pinion_types::time::{Calendar, Date};
use pinion_types::{ClusterTime, TimeBounds, Timestamp};

/// The content of the file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DateFile {
    pub(crate) cluster: u64,
    pub(crate) calendar: Calendar,
}

impl Followed for DateFile {
    const SUFFIX: &str = "dates";

    fn cluster(&self) -> u64 {
        self.cluster
    }

    fn encode(&self) -> Vec<u8> {
        let mut body = self.cluster.to_le_bytes().to_vec();
        for Date { ts, time, follows_gap } in self.calendar.dates() {
            body.extend(
                [ts.0, time.earliest.ms(), time.latest.ms()].map(u64::to_le_bytes).concat(),
            );
            body.push((*follows_gap).into());
        }
        Kind::Dates.seal(&body)
    }

    fn decode(file: &[u8]) -> Result<Self, FormatError> {
        let mut fields = Fields(Kind::Dates.open(file)?);
        let cluster = fields.u64()?;
        let mut dates = Vec::new();
        while !fields.0.is_empty() {
            let ts = Timestamp(fields.u64()?);
            let [earliest, latest] = [fields.u64()?, fields.u64()?].map(ClusterTime::from_ms);
            let follows_gap = fields.array()? != [0];
            dates.push(Date { ts, time: TimeBounds { earliest, latest }, follows_gap });
        }
        let calendar = Calendar::from_dates(dates);
        let calendar =
            calendar.ok_or_else(|| FormatError::invalid("its dates are out of order"))?;
        Ok(Self { cluster, calendar })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXTURE: &[u8] = include_bytes!("dates-1.record");

    #[test]
    fn the_first_format_is_read_and_written() {
        let file = DateFile::decode(FIXTURE).unwrap();
        let named = crate::followed::time_in::<DateFile>("00000000000000000009.dates");
        assert_eq!(named, Some(Timestamp(9)));
        let dates = file.calendar.dates().iter();
        let dates =
            dates.map(|it| (it.ts.0, it.time.earliest.ms(), it.time.latest.ms(), it.follows_gap));
        assert_eq!(dates.collect::<Vec<_>>(), [(5, 1000, 1000, true), (9, 2000, 7000, false)]);
        assert_eq!((file.cluster, file.encode()), (7, FIXTURE.to_vec()));
    }

    #[test]
    fn any_dates_with_a_right_checksum_are_refused_or_answer_every_question() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut accepted = 0;
        for _ in 0..5000 {
            let mut number = || u64::MAX >> random.u32(..64) ^ random.u64(..2000);
            let mut body = number().to_le_bytes().to_vec();
            for _ in 0..number() % 4 {
                body.extend([number(), number(), number()].map(u64::to_le_bytes).concat());
                body.push((number() % 2 == 0).into());
            }
            let Ok(DateFile { calendar, .. }) = DateFile::decode(&Kind::Dates.seal(&body)) else {
                continue;
            };
            accepted += calendar.dates().len();
            calendar.cut(ClusterTime::from_ms(number()));
            calendar.time_of(Timestamp(number()));
        }
        assert!(accepted > 500, "{accepted}");
    }
}
