//! The words of requests and answers.

use anyhow::{Context as _, Result};
use std::time::Duration;

const DIGITS: &[u8; 16] = b"0123456789abcdef";

/// Returns the word unless it stands for an absent value.
pub(crate) fn present(word: &str) -> Option<&str> {
    (word != "-").then_some(word)
}

pub(crate) fn bytes(word: &str) -> Result<Vec<u8>> {
    let digits = word.strip_prefix('x').context("bytes begin with x")?.as_bytes();
    let value = |digit: u8| if digit >= b'a' { digit - b'a' + 10 } else { digit - b'0' };
    Ok(digits.as_chunks().0.iter().map(|&[high, low]| value(high) << 4 | value(low)).collect())
}

pub(crate) fn time(word: &str) -> Result<Duration> {
    Ok(Duration::from_millis(word.parse()?))
}

pub(crate) fn word(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "-".to_owned() };
    let mut word = String::from("x");
    for byte in bytes {
        word.push(DIGITS[usize::from(byte >> 4)].into());
        word.push(DIGITS[usize::from(byte & 15)].into());
    }
    word
}
