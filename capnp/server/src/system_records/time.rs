//! The records of the upper bound and of barriers, with the fields that count uptime.

use super::{BarrierRecord, SystemRecord, schema};
use pinion_capnp::convert::list_length;
use pinion_scheduler::spans::{Span, Spans};
use pinion_scheduler::timekeeper::{Jump, TimeRecord};
use pinion_scheduler::timeline::{TimePoint, Timeline};
use pinion_types::time::{Calendar, Date};
use pinion_types::{ClusterTime, TimeBounds, Timestamp, Uptime};

/// The upper bound of the issued timestamps, and the time that has passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OracleRecord {
    /// Milliseconds since the Unix epoch. 0 if no timestamp was ever issued.
    pub bound_ms: u64,
    /// The time at which the bound was written.
    pub time: TimeRecord,
}

impl Default for OracleRecord {
    fn default() -> Self {
        Self { bound_ms: 0, time: TimeRecord::of_bound(0) }
    }
}

impl SystemRecord for OracleRecord {
    type Schema = schema::timestamp_bound::Owned;

    fn write(&self, mut builder: schema::timestamp_bound::Builder<'_>) {
        builder.set_bound_ms(self.bound_ms);
        let mut time = builder.init_time();
        time.set_bound_ms(self.bound_ms);
        time.set_wall_ms(self.time.time.ms());
        time.set_ages_from_ms(self.time.ages_from_ms);
        let marks = self.time.timeline.points();
        let mut list = time.reborrow().init_marks(list_length(marks.len()));
        for (index, mark) in (0..).zip(marks) {
            let mut there = list.reborrow().get(index);
            there.set_oracle_ms(mark.oracle_ms);
            there.set_uptime_ms(mark.uptime_ms);
            there.set_real_ms(mark.real_ms);
        }
        let dates = self.time.calendar.dates();
        let mut list = time.reborrow().init_calendar(list_length(dates.len()));
        for (index, date) in (0..).zip(dates) {
            let mut there = list.reborrow().get(index);
            there.set_ts(date.ts.0);
            there.set_earliest_ms(date.time.earliest.ms());
            there.set_latest_ms(date.time.latest.ms());
        }
        let mut list = time.init_jumps(list_length(self.time.jumps.len()));
        for (index, jump) in (0..).zip(&self.time.jumps) {
            let mut there = list.reborrow().get(index);
            there.set_by_ms(jump.by_ms);
            there.set_uptime_ms(jump.uptime.ms());
            there.set_at_start(jump.is_at_start);
        }
    }

    fn read(reader: schema::timestamp_bound::Reader<'_>) -> Self {
        let bound_ms = reader.get_bound_ms();
        let time = reader.get_time().ok().and_then(|time| read_time(time, bound_ms));
        Self { bound_ms, time: time.unwrap_or_else(|| TimeRecord::of_bound(bound_ms)) }
    }
}

fn read_time(reader: schema::time_record::Reader<'_>, bound_ms: u64) -> Option<TimeRecord> {
    let marks = reader.get_marks().ok()?.iter().map(|mark| TimePoint {
        oracle_ms: mark.get_oracle_ms(),
        uptime_ms: mark.get_uptime_ms(),
        real_ms: mark.get_real_ms(),
    });
    let jumps = reader.get_jumps().ok()?.iter().map(|jump| Jump {
        by_ms: jump.get_by_ms(),
        uptime: Uptime::from_ms(jump.get_uptime_ms()),
        is_at_start: jump.get_at_start(),
    });
    let mut time = TimeRecord::of_bound(bound_ms);
    time.timeline = Timeline::from_points(marks.collect())?;
    time.time = ClusterTime::from_ms(reader.get_wall_ms());
    time.ages_from_ms = reader.get_ages_from_ms();
    time.jumps = jumps.collect();
    if bound_ms == reader.get_bound_ms() {
        time.calendar = read_calendar(reader).unwrap_or_default();
    }
    time.extend(bound_ms.checked_sub(reader.get_bound_ms())?);
    Some(time)
}

fn read_calendar(reader: schema::time_record::Reader<'_>) -> Option<Calendar> {
    let dates = reader.get_calendar().ok()?.iter().map(|date| {
        let [earliest, latest] =
            [date.get_earliest_ms(), date.get_latest_ms()].map(ClusterTime::from_ms);
        let time = TimeBounds { earliest, latest };
        Date { ts: Timestamp(date.get_ts()), time, follows_gap: false }
    });
    Calendar::from_dates(dates.collect())
}

/// The spans are a part of the record of the upper bound.
impl SystemRecord for Spans {
    type Schema = schema::timestamp_bound::Owned;

    fn write(&self, mut builder: schema::timestamp_bound::Builder<'_>) {
        builder.set_cluster(self.cluster);
        let mut list = builder.init_spans(list_length(self.list().len()));
        for (index, span) in (0..).zip(self.list()) {
            let mut there = list.reborrow().get(index);
            there.set_from_ms(span.from_ms);
            there.set_to_ms(span.to_ms);
            there.set_name(span.name);
        }
    }

    fn read(reader: schema::timestamp_bound::Reader<'_>) -> Self {
        let mut spans = Self::new(reader.get_cluster());
        for it in reader.get_spans().into_iter().flatten() {
            spans.add(Span::new(it.get_from_ms()..it.get_to_ms(), it.get_name()));
        }
        // An oracle that keeps no spans may have raised the bound.
        spans.add(Span::new(spans.end_ms()..reader.get_bound_ms(), 0));
        spans
    }
}

/// A GC barrier that ends by uptime.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimedBarrier {
    /// The barrier for stores that do not count uptime.
    pub barrier: BarrierRecord,
    /// When it ends by itself.
    pub until: Uptime,
}

impl SystemRecord for TimedBarrier {
    type Schema = schema::gc_barrier::Owned;

    fn write(&self, mut builder: schema::gc_barrier::Builder<'_>) {
        // A difference stays right when a store that does not know it renews the barrier.
        let ahead_ms = self.barrier.until_ms.wrapping_sub(self.until.ms());
        builder.set_ahead_of_uptime_ms(ahead_ms.cast_signed());
        self.barrier.write(builder);
    }

    fn read(reader: schema::gc_barrier::Reader<'_>) -> Self {
        let (barrier, ahead_ms) = (BarrierRecord::read(reader), reader.get_ahead_of_uptime_ms());
        Self { barrier, until: Uptime::from_ms(barrier.until_ms.saturating_sub_signed(ahead_ms)) }
    }
}

#[cfg(test)]
mod tests {
    use super::super::TimestampBound;
    use super::*;

    #[test]
    fn stores_with_and_without_uptime_take_turns_at_the_bound() {
        let bytes = TimestampBound { bound_ms: 5000 }.encode_over(None).unwrap();
        let mut record = OracleRecord::decode(Some(&bytes)).unwrap();
        assert_eq!(record.time.timeline.last(), TimePoint::default().plus_ms(4000));
        record.time.timeline.advance(100, 90_000);
        record.time.jumps.push(Jump {
            by_ms: -7,
            uptime: Uptime::from_ms(4100),
            is_at_start: true,
        });
        (record.bound_ms, record.time.ages_from_ms) = (91_000, 5000);
        let bytes = record.encode_over(Some(&bytes)).unwrap();
        assert_eq!(OracleRecord::decode(Some(&bytes)).unwrap(), record);
        assert_eq!(TimestampBound::decode(Some(&bytes)).unwrap().bound_ms, 91_000);
        let bytes = TimestampBound { bound_ms: 93_000 }.encode_over(Some(&bytes)).unwrap();
        let last = OracleRecord::decode(Some(&bytes)).unwrap().time.timeline.last();
        assert_eq!((last.oracle_ms, last.uptime_ms), (92_000, 6100));
    }

    #[test]
    fn the_time_of_an_oracle_without_spans_counts_as_a_span() {
        let raised = |bound_ms, over| TimestampBound { bound_ms }.encode_over(over).unwrap();
        let bytes = raised(5000, None);
        let mut spans = Spans::decode(Some(&bytes)).unwrap().of_cluster(7);
        spans.add(Span::new(8000..9000, 3));
        let bytes = spans.encode_over(Some(&bytes)).unwrap();
        let spans = Spans::decode(Some(&raised(12_000, Some(&bytes)))).unwrap();
        let all = [Span::new(0..5000, 0), Span::new(8000..9000, 3), Span::new(9000..12_000, 0)];
        assert_eq!((spans.cluster, spans.list()), (7, &all[..]));
    }

    #[test]
    fn the_first_stored_spans_are_read() {
        let spans = Spans::decode(Some(include_bytes!("spans-1.record"))).unwrap();
        let all = [Span::new(1000..5000, 0), Span::new(8000..9000, 3)];
        assert_eq!((spans.cluster, spans.list()), (7, &all[..]));
    }

    #[test]
    fn the_first_stored_calendar_is_read() {
        let record = OracleRecord::decode(Some(include_bytes!("calendar-1.record"))).unwrap();
        let dates = record.time.calendar.dates().iter();
        let dates =
            dates.map(|it| (it.ts.physical_ms(), it.time.earliest.ms(), it.time.latest.ms()));
        assert_eq!(dates.collect::<Vec<_>>(), [(1000, 1000, 1000), (4000, 50_000, 60_000)]);
        let again = record.encode_over(None).unwrap();
        assert_eq!(OracleRecord::decode(Some(&again)).unwrap(), record);
    }

    #[test]
    fn a_store_without_uptime_renews_a_barrier() {
        let barrier = BarrierRecord { until_ms: 9000, ..BarrierRecord::default() };
        let bytes =
            TimedBarrier { barrier, until: Uptime::from_ms(2000) }.encode_over(None).unwrap();
        let bytes = BarrierRecord { until_ms: 9500, ..barrier }.encode_over(Some(&bytes)).unwrap();
        assert_eq!(TimedBarrier::decode(Some(&bytes)).unwrap().until.ms(), 2500);
    }
}
