//! Counts as people write them: `5000`, `10k`, `1.5M`, `1_000_000`, `1e6`.

/// Parses a whole number. Unlike in a size, a suffix is a power of 1,000.
pub(super) fn count<T: TryFrom<u128>>(text: &str) -> Result<T, &'static str> {
    let number = scaled(&text.trim().replace('_', "").to_ascii_lowercase())
        .ok_or("write a whole number, such as 5000, 10k or 1.5M")?;
    T::try_from(number).map_err(|_| "the number is too large")
}

fn scaled(text: &str) -> Option<u128> {
    let (number, suffix) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let exponent: u32 = match suffix {
        "" => 0,
        "k" => 3,
        "m" => 6,
        "g" | "b" => 9,
        _ => suffix.strip_prefix('e')?.parse().ok()?,
    };
    let number = number.trim_end();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    // This refuses `1.000`, which may mean a thousand.
    let zeros = exponent.checked_sub(fraction.len().try_into().ok()?)?;
    [whole, fraction].concat().parse::<u128>().ok()?.checked_mul(10_u128.checked_pow(zeros)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_gives_the_exact_number() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..200 {
            let number = random.u64(..) >> random.u32(..64);
            let thousands = format!("{}.{:03}", number / 1000, number % 1000);
            for text in [number.to_string(), format!("{thousands} K"), format!("{thousands}e3")] {
                assert_eq!(count(&text), Ok(number), "{text}");
            }
        }
        assert_eq!(["1.5M", "1_500_000"].map(count), [Ok(1_500_000_u64); 2]);
        for wrong in ["", "k", "1.000", "1.0005k", "-1", "1Mi", "1,5k", "1e99", "1e20", "1é"] {
            assert!(count::<u64>(wrong).is_err(), "{wrong}");
        }
    }
}
