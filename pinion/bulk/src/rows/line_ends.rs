//! Finds a CR that may end a row or be part of a cell.
//!
//! LF and CRLF end rows in any mix, and so does CR in a file without them. A CR beside a blank
//! line separates no text: Python on Windows writes CR CR LF.

/// The line ends outside of quotes so far.
#[derive(Default)]
pub(super) struct LineEnds {
    has_lf: bool,
    /// The first line that a single CR separates from further text.
    first_cr: Option<u64>,
    is_after_text: bool,
}

impl LineEnds {
    /// Takes a line, and the line end before it. The end of the file counts as an empty line.
    pub(super) fn look_at(&mut self, end: &[u8], line: &[u8], number: u64) {
        self.has_lf |= end.ends_with(b"\n");
        if end == b"\r" && self.is_after_text && !line.is_empty() {
            self.first_cr.get_or_insert(number - 1);
        }
        self.is_after_text = !line.is_empty();
    }

    /// The line of such a CR, and a message.
    pub(super) fn doubt(&self) -> Option<(u64, String)> {
        let doubt = "the line ends with a single CR, and others with LF; if the CR is part of a \
                     cell, put that cell in quotes and pass --quotes; otherwise save the file \
                     with one kind of line end";
        self.first_cr.filter(|_| self.has_lf).map(|line| (line, doubt.to_owned()))
    }
}
