//! Cuts a line of the shell into words.
//!
//! A word keeps its escapes, `\\` and `\xNN`, and gets one for each byte that is not printable. So
//! a message can quote any word, and `Notation::Escaped` gives its bytes.

use super::{excerpt, printable, readable};
use anyhow::{bail, ensure};

/// The words of a line, up to a comment.
pub fn split(line: &[u8]) -> anyhow::Result<Vec<String>> {
    let (mut words, mut rest) = (Vec::new(), line.trim_ascii_start());
    if rest.starts_with(b"#") {
        return Ok(words);
    }
    while !rest.is_empty() {
        let length = rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len());
        let (bare, after) = rest.split_at(length);
        if bare == b"#" {
            break;
        }
        let (word, after) = match opening_quote(bare) {
            Some(at) => {
                let (text, after) = quoted(&rest[at..])?;
                (if at == 0 { as_value(&text) } else { printable(&bare[..at]) + &text }, after)
            }
            None => (unquoted(bare, after)?, after),
        };
        words.push(word);
        rest = after.trim_ascii_start();
    }
    Ok(words)
}

/// Bytes as one word that [`split`] reads back, and that needs no quotes.
pub fn spell(bytes: &[u8]) -> String {
    let escape = |character: char| match character {
        ' ' | '"' | '\'' | '#' | ';' | '“' | '„' | '‘' => hex_escapes(character),
        other => other.to_string(),
    };
    as_value(&readable(bytes).chars().map(escape).collect::<String>())
}

fn hex_escapes(character: char) -> String {
    character.to_string().bytes().fold(String::new(), |text, byte| text + &format!("\\x{byte:02x}"))
}

/// Where a quote opens in a word: at its start, or after the `=` of an option. Other quotes are
/// ordinary characters, as in `it's` and `{"a":1}`.
fn opening_quote(word: &[u8]) -> Option<usize> {
    let at = match word.starts_with(b"--") {
        true => word.iter().position(|byte| *byte == b'=')? + 1,
        false => 0,
    };
    matches!(word.get(at), Some(b'"' | b'\'')).then_some(at)
}

/// The text between the quote at the start of `rest` and its partner, and what follows.
fn quoted(rest: &[u8]) -> anyhow::Result<(String, &[u8])> {
    let (quote, mut left, mut text) = (rest[0], &rest[1..], Vec::new());
    loop {
        left = match left {
            [] => bail!("the quote of {} is not closed", excerpt(rest)),
            [b'\\', b'\\', after @ ..] => {
                text.extend(br"\\");
                after
            }
            [b'\\', byte @ (b'"' | b'\''), after @ ..] => {
                text.push(*byte);
                after
            }
            [byte, after @ ..] if *byte == quote => {
                ensure!(
                    after.first().is_none_or(u8::is_ascii_whitespace),
                    "{} goes on after its closing quote; put a backslash before a quote that \
                     belongs to the word",
                    excerpt(rest)
                );
                return Ok((printable(&text), after));
            }
            [byte, after @ ..] => {
                text.push(*byte);
                after
            }
        };
    }
}

/// A word without quotes. It is refused if its writer may have meant something else.
fn unquoted(word: &[u8], after: &[u8]) -> anyhow::Result<String> {
    ensure!(
        !["“", "„", "‘"].iter().any(|quote| word.starts_with(quote.as_bytes())),
        "{} begins with a typographic quote; use \" instead, or put the word in quotes",
        excerpt(word)
    );
    let is_last = matches!(after.trim_ascii_start(), [] | [b'#'] | [b'#', b' ' | b'\t', ..]);
    ensure!(
        !(is_last && word.ends_with(b";")),
        "a line does not end with a semicolon; remove it, or put {} in quotes",
        excerpt(word)
    );
    // On the command line, `-` would read standard input.
    Ok(if word == b"-" { as_value("-") } else { printable(word) })
}

/// Escapes the `-` that would make a word an option.
fn as_value(word: &str) -> String {
    match word.strip_prefix('-') {
        Some(rest) if word.parse::<i64>().is_err() => hex_escapes('-') + rest,
        _ => word.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_comments_are_read() {
        for (line, words) in [
            ("  put\ta   b ", &["put", "a", "b"][..]),
            (r#"put "a b" 'c "d"' """#, &["put", "a b", "c \"d\"", ""]),
            (r#"it's {"a":1} "\"\\" x"#, &["it's", r#"{"a":1}"#, r#""\\"#, "x"]),
            (r#"--prefix="a b" "--help" - "-5""#, &["--prefix=a b", r"\x2d-help", r"\x2d", "-5"]),
            ("put a #fff # a comment's end", &["put", "a", "#fff"]),
            (" #put a b", &[]),
            ("\x1b[2J Köln", &[r"\x1b[2J", "Köln"]),
        ] {
            assert_eq!(split(line.as_bytes()).unwrap(), words, "{line}");
        }
    }

    #[test]
    fn a_line_that_may_mean_something_else_is_refused() {
        for (line, said) in [
            (r#"put a "b"#, "not closed"),
            (r#"put a "b\""#, "not closed"),
            (r#"put a "b"c"#, "after its closing quote"),
            ("put a 1;", "semicolon"),
            ("put a 1; # one", "semicolon"),
            ("put a “b”", "typographic"),
        ] {
            let error = split(line.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(said), "{line}: {error}");
        }
    }
}
