//! The syntax of `pinion report --fail-if`: `[KIND.]FIGURE>LIMIT`.

use std::str::FromStr;

/// A condition under which a run fails.
#[derive(Clone, Debug)]
pub(crate) struct Condition {
    /// The condition as the user wrote it.
    pub(crate) text: String,
    pub(super) test: Test,
    /// In nanoseconds, per cent, operations a second, or a count, as the test says.
    pub(super) limit: f64,
    /// Whether a figure that equals the limit fails.
    pub(super) or_equal: bool,
}

/// The figure that is held against the limit.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Test {
    Latency(Latency),
    /// The rise of a latency over the baseline's, in per cent.
    Rise(Latency),
    /// The largest of the fall of throughput and the rises of p50 and p99, in per cent.
    Slower,
    /// The only figure that fails below its limit.
    Throughput,
    Errors {
        in_percent: bool,
    },
    Missed {
        in_percent: bool,
    },
}

/// A figure of a latency histogram.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Latency {
    /// The kind of calls; `None` for all answered calls.
    pub(super) kind: Option<String>,
    /// `None` for the mean.
    pub(super) percentile: Option<f64>,
}

impl Condition {
    /// Whether the condition compares a run with the baseline.
    pub(crate) fn needs_baseline(&self) -> bool {
        matches!(self.test, Test::Rise(_) | Test::Slower)
    }
}

impl FromStr for Condition {
    type Err = &'static str;

    fn from_str(written: &str) -> Result<Self, Self::Err> {
        // The quotes arrive when no shell is between a CI's configuration and the program.
        let written = written.trim().trim_matches(['\'', '"']);
        let lower = written.to_lowercase();
        let (figure, limit) = lower.split_once(['>', '<']).ok_or(
            "write a condition such as 'p99>2ms', in quotes: a shell takes > for a redirection",
        )?;
        let or_equal = limit.starts_with('=');
        let limit = limit.strip_prefix('=').unwrap_or(limit).trim();
        let unit = limit.trim_start_matches(is_of_number);
        let limit = number(&limit[..limit.len() - unit.len()])
            .filter(|_| !unit.contains(','))
            .ok_or("the limit is a number such as 2 or 1.5")?;
        let (test, factor) = parse_test(figure.trim(), unit.trim())?;
        if lower.contains('<') != (test == Test::Throughput) {
            return Err("a condition says when a run fails: use < for throughput, and > otherwise");
        }
        Ok(Self { text: written.to_owned(), test, limit: limit * factor, or_equal })
    }
}

/// Returns the test, and the factor that brings the limit to the test's unit.
fn parse_test(figure: &str, unit: &str) -> Result<(Test, f64), &'static str> {
    let in_percent = unit == "%";
    match (figure, unit) {
        ("slower", "%") => Ok((Test::Slower, 1.0)),
        ("slower", _) => Err("the limit is in per cent, as in 'slower>10%'"),
        ("throughput", "" | "/s") => Ok((Test::Throughput, 1.0)),
        ("throughput", _) => Err("the limit is in operations a second, as in 'throughput<5000'"),
        ("errors", "" | "%") => Ok((Test::Errors { in_percent }, 1.0)),
        ("missed", "" | "%") => Ok((Test::Missed { in_percent }, 1.0)),
        ("errors" | "missed", _) => Err("the limit is a count, or in per cent"),
        _ => {
            let latency = Latency::parse(figure).ok_or(
                "the figures are percentiles such as p99 or read.p99.9, mean, max, slower, \
                 throughput, errors and missed",
            )?;
            let nanos = match unit {
                "%" => return Ok((Test::Rise(latency), 1.0)),
                "ns" => 1.0,
                "us" | "\u{b5}s" | "\u{3bc}s" => 1e3,
                "ms" => 1e6,
                "s" => 1e9,
                _ => return Err("a latency needs a unit: ns, us, ms, s, or % over the baseline"),
            };
            Ok((Test::Latency(latency), nanos))
        }
    }
}

impl Latency {
    /// The percentile as a share; `None` for the mean.
    pub(super) fn quantile(&self) -> Option<f64> {
        self.percentile.map(|percentile| percentile / 100.0)
    }

    fn parse(figure: &str) -> Option<Self> {
        // Both the kind and the percentile may have a dot, as in `read.service.p99.9`.
        let (kind, name) = match figure.trim_end_matches(is_of_number).rfind('.') {
            Some(dot) => (Some(&figure[..dot]), &figure[dot + 1..]),
            None => (None, figure),
        };
        let percentile = match name {
            "mean" => None,
            "max" => Some(100.0),
            _ => Some(number(name.strip_prefix('p')?).filter(|percentile| *percentile <= 100.0)?),
        };
        Some(Self { kind: kind.filter(|kind| *kind != super::ALL).map(str::to_owned), percentile })
    }
}

fn is_of_number(character: char) -> bool {
    character.is_ascii_digit() || character == '.'
}

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite() && text.chars().all(is_of_number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_read_as_people_write_them() {
        let latency =
            |kind: Option<&str>, percentile| Latency { kind: kind.map(str::to_owned), percentile };
        for (text, test, limit) in [
            ("'P99 > 1.5 ms'", Test::Latency(latency(None, Some(99.0))), 1.5e6),
            ("a.b.p99.9>=2µs", Test::Latency(latency(Some("a.b"), Some(99.9))), 2e3),
            ("mean>5%", Test::Rise(latency(None, None)), 5.0),
            ("slower>10 %", Test::Slower, 10.0),
            ("throughput<500/s", Test::Throughput, 500.0),
        ] {
            let condition: Condition = text.parse().unwrap();
            assert_eq!((condition.test, condition.limit), (test, limit), "{text}");
        }
        for wrong in
            "p99 p99>2 p99<2ms p999>2ms p99>1,5ms p99>-1ms slower>10 throughput>5".split(' ')
        {
            assert!(wrong.parse::<Condition>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn any_text_is_refused_or_has_a_usable_limit() {
        let pieces = ["p9", ".", "İ", ">", "=", "1", "µs", "%", "nan", "-"];
        let text =
            |number: usize| [1, 10, 100, 1000, 10_000].map(|at| pieces[number / at % 10]).concat();
        let taken: Vec<Condition> =
            (0..100_000).filter_map(|number| text(number).parse().ok()).collect();
        assert!(!taken.is_empty() && taken.iter().all(|condition| condition.limit >= 0.0));
    }
}
