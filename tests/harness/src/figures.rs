//! The figures that `pinion bench` prints.

use anyhow::{Context, Result};

/// Operations a second in the JSON line of `pinion bench raw`.
pub fn operations_per_second(printed: &str) -> Result<f64> {
    figure(printed, "/operations_per_second")
}

/// The number at `pointer` (RFC 6901) in the JSON line of `pinion bench raw`.
pub fn figure(printed: &str, pointer: &str) -> Result<f64> {
    let found = || {
        let line = printed.lines().rev().find(|line| line.starts_with('{'))?;
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        if pointer.starts_with("/latency_us") && line["missed"].as_u64() > Some(0) {
            eprintln!(
                "warning: {pointer} lacks {} operations that were never sent",
                line["missed"]
            );
        }
        line.pointer(pointer)?.as_f64()
    };
    found().with_context(|| format!("pinion bench printed no {pointer}: {printed}"))
}

/// The middle of several runs.
pub fn median(values: &[f64]) -> Option<f64> {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_found_in_what_the_client_prints() {
        let printed =
            "text\n{\"operations_per_second\":123.5,\"latency_us\":{\"update\":{\"p99.9\":7}}}\n";
        assert_eq!(operations_per_second(printed).unwrap().to_string(), "123.5");
        assert_eq!(figure(printed, "/latency_us/update/p99.9").unwrap().to_string(), "7");
        assert!(operations_per_second("{}").is_err());
    }

    #[test]
    fn the_median_of_nothing_is_nothing() {
        assert_eq!(median(&[]), None);
        assert_eq!(median(&[3.0, 1.0, 2.0]), Some(2.0));
    }
}
