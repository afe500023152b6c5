//! Options about the limits of users, and about quotas.

use clap::{ArgGroup, Args, Subcommand};
use pinion_console::units::size;
use std::ffi::OsString;

/// Options of `pinion user limit`.
#[derive(Clone, Debug, Args)]
#[command(group = ArgGroup::new("limit").required(true).multiple(true))]
pub(crate) struct LimitArguments {
    /// The user's name.
    pub(crate) name: String,
    /// Calls a second on each store, such as 500 or 20k.
    #[arg(long, group = "limit", value_parser = calls_per_second, value_name = "NUMBER")]
    pub(crate) calls: Option<u64>,
    /// Bytes a second on each store, such as 512K or 10M.
    #[arg(long, group = "limit", value_parser = bytes_per_second, value_name = "SIZE")]
    pub(crate) bytes: Option<u64>,
    /// Lets the calls of others go first.
    #[arg(long, group = "limit")]
    pub(crate) low_priority: bool,
    /// Lifts the user's limit.
    #[arg(long, group = "limit", conflicts_with_all = ["calls", "bytes", "low_priority"])]
    pub(crate) remove: bool,
}

/// What `pinion quota` can be asked to do.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Makes or changes a quota. A size below what the keys take now is accepted with a warning.
    Set {
        /// The quota's name, which refusals and metrics show.
        name: String,
        /// Raw and transactional keys with this prefix count; '' is all keys. If prefixes overlap,
        /// both quotas apply. By default an existing quota keeps its prefix.
        #[arg(long, value_name = "PREFIX")]
        prefix: Option<OsString>,
        /// The space that one replica of these keys may take, such as 500M or 10G.
        #[arg(long, value_parser = size, value_name = "SIZE")]
        size: u64,
        /// The prefix is written in hexadecimal.
        #[arg(long)]
        hex: bool,
    },
    /// Removes a quota. Its keys stay.
    Remove {
        /// The quota's name.
        name: String,
    },
    /// Lists the quotas, each with an estimate of the space that its keys take.
    List,
}

fn bytes_per_second(text: &str) -> Result<u64, String> {
    size(text.strip_suffix("/s").unwrap_or(text))
}

/// A whole number, where `k` stands for a thousand and `M` for a million: `1500`, `1.5k`, `2M/s`.
fn calls_per_second(text: &str) -> Result<u64, String> {
    pinion_console::units::count(text.strip_suffix("/s").unwrap_or(text)).map_err(|_| {
        format!("{text:?} is not a number of calls: write a whole one, such as 500, 1.5k or 2M")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_count_in_thousands_and_bytes_in_powers_of_1024() {
        for (text, calls) in [("500", 500), ("1.5k", 1500), ("2M/s", 2_000_000), ("1_000", 1000)] {
            assert_eq!(calls_per_second(text), Ok(calls), "{text}");
        }
        for text in ["", "k", "-1", "0.5", "1.000", "1.2345k", "5m", "1e3", "99999999999999999M"] {
            assert!(calls_per_second(text).is_err(), "{text}");
        }
        assert_eq!(bytes_per_second("1.5MB/s"), Ok(3 << 19));
    }
}
