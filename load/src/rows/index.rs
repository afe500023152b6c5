//! The first column without a title, in which pandas and R number the rows.

/// Checks that such a column has nothing but the rows' positions, so that no data is left out.
#[derive(Default)]
pub(super) struct Index {
    last: Option<u64>,
}

impl Index {
    /// Whether the cell has the next row's number. Joined files count from 0 or 1 again.
    pub(super) fn counts(&mut self, cell: &[u8]) -> bool {
        let number = str::from_utf8(cell.trim_ascii()).ok().and_then(|text| text.parse().ok());
        let last = std::mem::replace(&mut self.last, number);
        number.is_some_and(|number| number <= 1 || last == Some(number - 1))
    }
}
