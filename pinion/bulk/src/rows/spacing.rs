//! Finds a table with a space after each separator. In `a, b`, the space may be part of the value.

/// The columns with a space before their title, until a row has text in them.
#[derive(Default)]
pub(super) struct Spacing {
    header_line: u64,
    columns: Vec<usize>,
}

impl Spacing {
    /// `quoted` says which of the cells were in quotes.
    pub(super) fn new(header_line: u64, cells: &[Vec<u8>], quoted: &[bool]) -> Self {
        let columns = (1..cells.len()).filter(|column| is_spaced(cells, quoted, *column));
        Self { header_line, columns: columns.collect() }
    }

    /// The header's line and a message, if this row has a column's first text, and a space before
    /// it as the title has.
    pub(super) fn doubt(
        &mut self,
        line: u64,
        cells: &[Vec<u8>],
        quoted: &[bool],
    ) -> Option<(u64, String)> {
        let has_space = self.columns.iter().any(|column| is_spaced(cells, quoted, *column));
        self.columns.retain(|column| cells.get(*column).is_none_or(Vec::is_empty));
        has_space.then(|| {
            let doubt = format!(
                "the header and line {line} have spaces after their separators; remove them from \
                 the whole file, or from the header alone if they belong to the values"
            );
            (self.header_line, doubt)
        })
    }
}

fn is_spaced(cells: &[Vec<u8>], quoted: &[bool], column: usize) -> bool {
    cells.get(column).is_some_and(|cell| cell.starts_with(b" "))
        && quoted.get(column) != Some(&true)
}
