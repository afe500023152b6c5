//! The first column without a title, in which pandas and R number the rows.

/// Whether a cell can be a row's number. A frame that was filtered or sorted has them in any order.
pub(super) fn is_index(cell: &[u8]) -> bool {
    str::from_utf8(cell.trim_ascii()).is_ok_and(|text| text.parse::<i64>().is_ok())
}
