//! The text by which a user owns leases and holds.
//!
//! It is the user's name. A name can be used again, so a user who has that of a removed user adds a
//! colon and its *generation*, as in `ada:1800000000000`. No name has a colon.

use std::fmt;

/// A user, as the owner of leases and holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner<'a> {
    /// The name, which is all that people are shown.
    pub name: &'a str,
    /// `None` for the first user of the name.
    pub generation: Option<u64>,
}

impl<'a> Owner<'a> {
    /// A removed user of this name. No user has the generation 0.
    pub fn removed(name: &'a str) -> Self {
        Self { name, generation: Some(0) }
    }

    /// Splits the text of an owner.
    pub fn parse(text: &'a str) -> Self {
        match text.split_once(':') {
            Some((name, number)) => Self { name, generation: Some(number.parse().unwrap_or(0)) },
            None => Self { name: text, generation: None },
        }
    }
}

impl fmt::Display for Owner<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)?;
        self.generation.map_or(Ok(()), |generation| write!(f, ":{generation}"))
    }
}
