//! Figures as cells of a terminal's table, in at most six characters.

use super::{NAMED, micros};
use hdrhistogram::Histogram;

const TIME_UNITS: [&str; 3] = ["us", "ms", "s"];
/// The bounds with which [`rounded`] gives three digits.
const THREE_DIGITS: [f64; 2] = [99.95, 9.995];

/// Whether a percentile has a call beyond it. Otherwise it only repeats the slowest call.
pub(crate) fn has_enough(calls: u64, name: &str) -> bool {
    let needed = quantile(name).map_or(1.0, |quantile| (1.0 - quantile).recip().round());
    f64::from(u32::try_from(calls).unwrap_or(u32::MAX)) >= needed
}

/// A named percentile or `max` with its unit, or a dash if there are too few calls.
pub(crate) fn latency_text(calls: &Histogram<u64>, name: &str) -> String {
    if !has_enough(calls.len(), name) {
        return "-".to_owned();
    }
    time_text(micros(calls.value_at_quantile(quantile(name).unwrap_or(1.0))))
}

/// The same with `*` before it. The mark takes the place of the last decimal.
pub(super) fn marked_text(calls: &Histogram<u64>, name: &str) -> String {
    let micros = micros(calls.value_at_quantile(quantile(name).unwrap_or(1.0)));
    format!("*{}", rounded(micros, &TIME_UNITS, &[9.95]))
}

/// Microseconds in the unit that suits them.
pub(crate) fn time_text(micros: f64) -> String {
    rounded(micros, &TIME_UNITS, &THREE_DIGITS)
}

/// A count, which is rounded from a million on.
pub(crate) fn short_count(count: f64) -> String {
    if count < 999_999.5 {
        return format!("{count:.0}");
    }
    rounded(count / 1e6, &["M", "G", "T", "P", "E"], &THREE_DIGITS)
}

fn quantile(name: &str) -> Option<f64> {
    NAMED.iter().find(|(known, _)| *known == name).map(|(_, quantile)| *quantile)
}

/// Each unit is 1,000 times the one before it. The number gets a decimal for each bound above it.
fn rounded(number: f64, units: &[&str], bounds: &[f64]) -> String {
    if number >= 999.5 && units.len() > 1 {
        return rounded(number / 1000.0, &units[1..], bounds);
    }
    let decimals = bounds.iter().filter(|bound| number < **bound).count();
    format!("{number:.decimals$}{}", units[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounding_never_widens_a_cell() {
        let times = [0.5, 9.996, 99.96, 999.6, 6e8].map(time_text);
        assert_eq!(times, ["0.50us", "10.0us", "100us", "1.00ms", "600s"]);
        assert_eq!([999_999.0, 999_999.6, 1.8e19].map(short_count), ["999999", "1.00M", "18.0E"]);
        let marked = [9_940, 9_960, 999_600].map(|nanos| {
            let mut calls = Histogram::<u64>::new(4).unwrap();
            calls.record(nanos).unwrap();
            marked_text(&calls, "max")
        });
        assert_eq!(marked, ["*9.9us", "*10us", "*1.0ms"]);
        assert_eq!([999, 1000].map(|calls| has_enough(calls, "p99.9")), [false, true]);
    }
}
