//! Keys and values as text: escaped or hexadecimal, both ways.

use super::escape::{Syntax, append_escaped, append_readable};
use super::readable;
use super::unescape::unescape;
use crate::keys::RangeArguments;
use anyhow::{Context as _, bail};
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use std::ffi::{OsStr, OsString};
use std::io::IsTerminal as _;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::LazyLock;

/// How keys and values are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    /// As they are on the command line; escaped where they are printed, and in files.
    Plain,
    /// Escaped everywhere, as in the shell.
    Escaped,
    /// In hexadecimal, everywhere.
    Hex,
}

impl Notation {
    /// The notation that the flag `--hex` selects.
    pub fn new(hex: bool) -> Self {
        if hex { Self::Hex } else { Self::Plain }
    }

    /// The bytes of a command line's argument.
    pub fn argument(self, text: &OsStr) -> anyhow::Result<Vec<u8>> {
        match self {
            Self::Plain => Ok(text.as_bytes().to_vec()),
            Self::Escaped | Self::Hex => self.field(text.as_bytes()),
        }
    }

    /// The start and the end of a range, narrowed to its prefix. An empty end is no end.
    pub fn range(self, range: &RangeArguments) -> anyhow::Result<(Vec<u8>, Vec<u8>)> {
        let bytes = |key: &Option<OsString>| self.argument(key.as_deref().unwrap_or_default());
        let (prefix, end) = (bytes(&range.prefix)?, bytes(&range.end)?);
        let ends = after(&prefix).into_iter().chain((!end.is_empty()).then_some(end));
        let (start, end) = (bytes(&range.start)?.max(prefix), ends.min().unwrap_or_default());
        if range.prefix.is_some() && !end.is_empty() && start > end {
            bail!("no key with this --prefix lies between --start and --end");
        }
        Ok((start, end))
    }

    /// Like `show`, but a terminal gets printable characters beyond ASCII as they are. JSON must
    /// use `show`.
    pub fn display(self, bytes: &[u8]) -> String {
        if self.keeps_characters() { readable(bytes) } else { self.show(bytes) }
    }

    /// Appends that text.
    pub(crate) fn append_displayed(self, bytes: &[u8], text: &mut Vec<u8>) {
        if self.keeps_characters() {
            append_readable(bytes, Syntax::Bare, text);
        } else {
            self.append(bytes, Syntax::Bare, text);
        }
    }

    fn keeps_characters(self) -> bool {
        self != Self::Hex && is_terminal()
    }

    /// The bytes of a field of a file.
    pub fn field(self, text: &[u8]) -> anyhow::Result<Vec<u8>> {
        match self {
            Self::Plain | Self::Escaped => unescape(text).with_context(|| {
                format!("{} has a backslash that is neither `\\\\` nor `\\xNN`", excerpt(text))
            }),
            Self::Hex => from_hex(text),
        }
    }

    /// The bytes as text that `field` reads back.
    pub fn show(self, bytes: &[u8]) -> String {
        let mut text = Vec::with_capacity(bytes.len());
        self.append(bytes, Syntax::Bare, &mut text);
        String::from_utf8(text).expect("each notation is ASCII")
    }

    /// Appends that text.
    pub fn append(self, bytes: &[u8], syntax: Syntax, text: &mut Vec<u8>) {
        match self {
            Self::Plain | Self::Escaped => append_escaped(bytes, syntax, text),
            Self::Hex => {
                let start = text.len();
                text.resize(start + 2 * bytes.len(), 0);
                HEXLOWER.encode_mut(bytes, &mut text[start..]);
            }
        }
    }
}

/// The first key after all keys with this prefix, if there is one.
pub fn after(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}

/// Whether standard output is a terminal.
pub fn is_terminal() -> bool {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| std::io::stdout().is_terminal());
    *IS_TERMINAL
}

/// The beginning of a user's input, for a message. Backslashes appear as they were typed.
pub fn excerpt(text: &[u8]) -> String {
    const BYTES_MAX: usize = 60;
    let shown = printable(&text[..text.len().min(BYTES_MAX)]);
    format!("`{shown}{}`", if text.len() > BYTES_MAX { "..." } else { "" })
}

/// Text that is safe for a terminal. Backslashes stay as they are.
pub fn printable(text: &[u8]) -> String {
    text.split(|byte| *byte == b'\\').map(readable).collect::<Vec<_>>().join("\\")
}

fn from_hex(text: &[u8]) -> anyhow::Result<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(text).or_else(|_| {
        if text.iter().all(u8::is_ascii_hexdigit) {
            bail!("{} has an odd number of hexadecimal digits", excerpt(text));
        }
        bail!("{} is not hexadecimal", excerpt(text))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_types::key::Escaped;

    #[test]
    fn every_byte_is_read_back_in_both_notations() {
        let bytes: Vec<u8> = (0..=255).collect();
        let singly: String = bytes.chunks(1).map(|byte| Escaped(byte).to_string()).collect();
        assert_eq!(singly, Escaped(&bytes).to_string());
        for notation in [Notation::Plain, Notation::Hex] {
            let shown = notation.show(&bytes);
            assert!(!shown.contains(['\t', '\n']));
            assert_eq!(notation.field(shown.as_bytes()).unwrap(), bytes);
        }
    }

    #[test]
    fn arguments_are_taken_as_they_are() {
        assert_eq!(Notation::Plain.argument(OsStr::new("a\\x00")).unwrap(), b"a\\x00");
        assert_eq!(Notation::Hex.argument(OsStr::new("6100")).unwrap(), b"a\x00");
    }

    #[test]
    fn what_is_no_notation_is_refused() {
        for text in ["a\\", "a\\n", "\\x4", "\\xzz"] {
            assert!(Notation::Plain.field(text.as_bytes()).is_err(), "{text}");
        }
        assert!(
            Notation::Hex.field(b"abc").is_err() && Notation::Hex.field("aü".as_bytes()).is_err()
        );
    }
}
