//! The columns and fields of a file that are neither a key, a value nor a known time.
//!
//! `--extra-cells ignore` leaves them out, so the error that advises it names them all. A key that
//! loses its expiry lives for ever, so a column that looks like an expiry needs `--drop-expiry`.

use crate::options::file::FileArguments;
use anyhow::ensure;
use pinion_console::text::excerpt;

/// Names that a message lists at most, of each kind.
const LISTED_MAX: usize = 100;
/// Titles under which Redis, memcached, etcd and HTTP keep an expiry, as [`is_expiry_title`] folds
/// them.
const EXPIRY_TITLES: [&str; 9] =
    ["ex", "exat", "exp", "exptime", "lease", "lifetime", "maxage", "px", "pxat"];
/// Parts of further such titles.
const EXPIRY_PARTS: [&str; 3] = ["expir", "timetolive", "validuntil"];
const RENAME: &str = "to keep an expiry, give it in milliseconds as ttl_ms or expires_unix_ms";
const DROPS: &str = "--drop-expiry drops the expiry of every key in the file";

/// The names of such columns or fields.
#[derive(Default)]
pub(crate) struct Extras {
    plain: Vec<String>,
    expiries: Vec<String>,
    has_unlisted: bool,
}

impl Extras {
    pub(crate) fn add(&mut self, name: &[u8]) {
        let list = if is_expiry_title(name) { &mut self.expiries } else { &mut self.plain };
        let name = excerpt(name);
        if list.contains(&name) {
            return;
        }
        if list.len() < LISTED_MAX {
            list.push(name);
        } else {
            self.has_unlisted = true;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.plain.is_empty() && self.expiries.is_empty()
    }

    /// The subject of a sentence, with its verb: ``the fields `a`, `b` are``.
    pub(crate) fn subject(&self, noun: &str) -> String {
        let names = [&self.plain[..], &self.expiries].concat();
        let more = if self.has_unlisted { " and more" } else { "" };
        match &names[..] {
            [name] => format!("the {noun} {name} is"),
            names => format!("the {noun}s {}{more} are", names.join(", ")),
        }
    }

    /// The options that leave them all out. `further` names what else `--extra-cells ignore` drops.
    pub(crate) fn advice(&self, further: &str) -> String {
        let them = if self.plain.len() + self.expiries.len() == 1 { "it" } else { "them" };
        match (self.plain.is_empty(), self.expiries.is_empty()) {
            (_, true) => format!("pass --extra-cells ignore to leave {them} out{further}"),
            (true, false) => format!("{RENAME}; otherwise {DROPS}"),
            (false, false) => format!(
                "{RENAME}; pass --extra-cells ignore --drop-expiry to leave them out{further}; \
                 {DROPS}"
            ),
        }
    }
}

/// Whether a title or a field's name looks like that of a time to live or a time of expiry.
pub(crate) fn is_expiry_title(name: &[u8]) -> bool {
    let is_ttl = |word: &[u8]| {
        let word = word.to_ascii_lowercase();
        word.starts_with(b"ttl") || word.ends_with(b"ttl")
    };
    let letters = name.iter().filter(|byte| byte.is_ascii_alphabetic());
    let folded: String = letters.map(|byte| char::from(byte.to_ascii_lowercase())).collect();
    EXPIRY_TITLES.contains(&folded.as_str())
        || EXPIRY_PARTS.iter().any(|part| folded.contains(part))
        || name.split(|byte| !byte.is_ascii_alphabetic()).any(is_ttl)
        || name.windows(3).any(|part| matches!(part, b"Ttl" | b"TTL"))
            && name.iter().any(u8::is_ascii_lowercase)
}

/// Refuses to leave out the cell of such a title, unless it says that its key does not expire.
pub(crate) fn check_dropped_expiry(
    title: &[u8],
    cell: &[u8],
    options: &FileArguments,
) -> anyhow::Result<()> {
    let is_never = matches!(cell.trim_ascii(), b"" | b"0" | b"-1" | b"null" | b"false");
    ensure!(
        is_never || options.drop_expiry,
        "{} is {}, which looks like an expiry and would be lost; {RENAME}; otherwise {DROPS}",
        excerpt(title),
        excerpt(cell)
    );
    Ok(())
}
