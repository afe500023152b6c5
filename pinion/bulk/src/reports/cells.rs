//! Figures as cells of a terminal's table, in at most six characters.

use super::{NAMED, micros};
use hdrhistogram::Histogram;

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

/// Microseconds in the unit that suits them.
pub(crate) fn time_text(micros: f64) -> String {
    three_digits(micros, &["us", "ms", "s"])
}

/// A count, which is rounded from a million on.
pub(crate) fn short_count(count: f64) -> String {
    if count < 999_999.5 {
        return format!("{count:.0}");
    }
    three_digits(count / 1e6, &["M", "G", "T", "P", "E"])
}

fn quantile(name: &str) -> Option<f64> {
    NAMED.iter().find(|(known, _)| *known == name).map(|(_, quantile)| *quantile)
}

/// Each unit is 1,000 times the one before it.
fn three_digits(number: f64, units: &[&str]) -> String {
    if number >= 999.5 && units.len() > 1 {
        return three_digits(number / 1000.0, &units[1..]);
    }
    let decimals = usize::from(number < 99.95) + usize::from(number < 9.995);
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
        assert_eq!([999, 1000].map(|calls| has_enough(calls, "p99.9")), [false, true]);
    }
}
