//! The metrics on the status ports of stores.

use crate::server::{PATIENCE, free_port};
use anyhow::{Context, Result};
use std::io::{Read, Write};
use std::net::TcpStream;

/// An address for a store's `--status`.
pub(super) fn free_address() -> Result<String> {
    Ok(format!("127.0.0.1:{}", free_port()?))
}

/// The sum of a metric's series on one store.
pub(super) fn read(address: &str, name: &str) -> Result<f64> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let request = "GET /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n";
    stream.write_all(request.as_bytes())?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    sum_of_series(&page, name).with_context(|| format!("the store has no metric {name}"))
}

/// Does `work`, and returns the fewest flushes that any of the stores has finished meanwhile.
pub(super) fn count_flushes<T>(
    addresses: &[String],
    work: impl FnOnce() -> T,
) -> Result<(T, Option<f64>)> {
    let flushes = || -> Result<Vec<f64>> {
        addresses.iter().map(|address| read(address, "pinion_flushes_total")).collect()
    };
    let (before, result, after) = (flushes()?, work(), flushes()?);
    Ok((result, after.iter().zip(before).map(|(after, before)| after - before).reduce(f64::min)))
}

fn sum_of_series(page: &str, name: &str) -> Option<f64> {
    let series = page.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
    series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).reduce(|a, b| a + b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_the_sum_of_its_series_and_a_missing_one_is_not_zero() {
        let page = "# HELP a 9\na{core=\"0\"} 1\na{core=\"1\"} 2\na_total 4\n";
        let sums = ["a", "a_total", "b"].map(|name| sum_of_series(page, name));
        assert_eq!(sums, [Some(3.0), Some(4.0), None]);
    }
}
