//! Sizes, durations and ids as people write them.

use crate::size::Size;
use std::time::Duration;

/// A cluster's id: up to 16 hexadecimal digits.
pub(crate) fn cluster_id(text: &str) -> Result<u64, String> {
    match text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        true => u64::from_str_radix(text, 16).ok(),
        false => None,
    }
    .ok_or_else(|| format!("`{text}` is no cluster's id: it has up to 16 hexadecimal digits"))
}

/// A number of bytes, spelled as in the settings.
pub fn size(text: &str) -> Result<u64, String> {
    text.parse().map(|Size(bytes)| bytes)
}

/// A whole number: `5000`, `10k`, `1.5M`. Unlike in a size, a suffix is a power of 1,000.
pub fn count<T: std::str::FromStr>(text: &str) -> Result<T, &'static str> {
    let spelled = text.trim().replace('_', "");
    let (number, zeros) = match spelled.strip_suffix(['k', 'K']) {
        Some(number) => (number, 3),
        None => spelled.strip_suffix('M').map_or((spelled.as_str(), 0), |number| (number, 6)),
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = format!("{whole}{fraction:0<zeros$}");
    let is_whole = !whole.is_empty() && fraction.len() <= zeros;
    digits.parse().ok().filter(|_| is_whole).ok_or("write a whole number, such as 500, 1.5k or 2M")
}

/// A length of time: `500ms`, `1.5s`, `1h30m`, `7d`; a bare number is seconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    let refused = || format!("`{text}` is no duration; write 10s, say, with ms, s, m, h or d");
    let spelled = text.trim().trim_start_matches('+');
    // The library has further units, and would take `5M` for five months.
    if spelled.contains(|c: char| c.is_alphabetic() && !"dhms".contains(c)) {
        return Err(refused());
    }
    let unit = if spelled.contains(char::is_alphabetic) { "" } else { "s" };
    let time = humantime::parse_duration(&[spelled, unit].concat()).map_err(|_| refused())?;
    u64::try_from(time.as_millis()).map(|_| time).map_err(|_| format!("{text} is too long"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_powers_of_1024() {
        assert_eq!(size("4096"), Ok(4096));
        assert_eq!(size("512M"), Ok(512 << 20));
        assert_eq!(size("2GiB"), Ok(2 << 30));
        assert!(size("12 parsecs").is_err() && size("M").is_err() && size("99999999999T").is_err());
    }

    #[test]
    fn counts_with_a_suffix_are_exact() {
        for number in (0..40).map(|power| 3_u64.pow(power)) {
            assert_eq!(count(&format!("{}.{:03}k", number / 1000, number % 1000)), Ok(number));
        }
        assert!(count::<u16>("1M").is_err() && count::<u64>("1.000").is_err());
    }

    #[test]
    fn durations_have_units() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("3"), Ok(Duration::from_secs(3)));
        assert_eq!(duration("2h"), Ok(Duration::from_hours(2)));
        assert_eq!(duration("1.5"), Ok(Duration::from_millis(1500)));
        assert_eq!(duration("1d12h"), Ok(Duration::from_hours(36)));
        assert!(duration("5M").is_err() && duration("1h30").is_err());
        assert!(duration("1 day").is_err() && duration("").is_err());
    }
}
