//! Finds the export that is cut within a row, as after a full disk or a broken transfer.
//!
//! An export ends each row with a line end, and below a header each row has all cells. Other files
//! need do neither. An export shows by its column `notation`, or by a row with a [`Mark`].

use super::table::unquoted;
use super::{Mark, Title};
use anyhow::ensure;

/// The last line of an export that has failed while it wrote to a stream. It is valid in no format:
/// it is no JSON, opens a quote of CSV, and has no tab.
pub(crate) const INCOMPLETE: &str = "\"pinion: the export is incomplete";
const CUT: &str = "the export is cut within this row; get a complete copy";

/// What the file has shown of its origin so far.
#[derive(Default)]
pub(super) struct Cuts {
    is_export: bool,
    /// The cells of each row below a header: 0 unless it is that of an export.
    cells_min: Option<usize>,
    /// Whether that header ends with the mark. A row is then whole if it has its mark.
    is_mark_last: bool,
    /// The last line of the file was such a row.
    has_whole_end: bool,
}

impl Cuts {
    /// Takes a header, which may be that of a joined file.
    pub(super) fn take_header(&mut self, cells: &[Vec<u8>]) {
        let mut titles: Vec<_> = cells.iter().map(|cell| unquoted(cell)).collect();
        while titles.pop_if(|title| title.is_empty()).is_some() {}
        let is_known = |title: &Vec<u8>| Mark::is_title(title) || Title::parse(title).is_some();
        let is_export = titles.iter().all(is_known) && titles.iter().any(|it| Mark::is_title(it));
        *self = Self {
            is_export,
            cells_min: Some(if is_export { titles.len() } else { 0 }),
            is_mark_last: titles.last().is_some_and(|title| Mark::is_title(title)),
            has_whole_end: false,
        };
    }

    /// Takes a row that has a mark.
    pub(super) fn take_marked_row(&mut self) {
        self.is_export = true;
    }

    /// Checks that a row has its line end. At the end of the file there are no `cells`, and the
    /// last line may have been a header or a comment.
    pub(super) fn check_end(&mut self, cells: &[Vec<u8>], lacks_end: bool) -> anyhow::Result<()> {
        if !lacks_end {
            return Ok(());
        }
        self.has_whole_end |= self.is_mark_last
            && Some(cells.len()) == self.cells_min
            && cells.last().is_some_and(|cell| Mark::parse(cell).is_some());
        // The first mark of a file without a header may be cut itself.
        let begins_mark = matches!(cells, [_, _, last] | [_, _, _, last]
            if self.cells_min.is_none() && Mark::is_cut(last));
        ensure!(
            self.has_whole_end || !(self.is_export || begins_mark),
            "the line has no end, so {CUT}, or add the line end if the row is whole"
        );
        Ok(())
    }

    /// Checks the cells of a row that is no header. A tool may have ended the cut line.
    pub(super) fn check_width(&self, cells: &[Vec<u8>]) -> anyhow::Result<()> {
        ensure!(
            self.cells_min.is_none_or(|cells_min| cells.len() >= cells_min),
            "the row has fewer cells than the header, so {CUT}, or add the empty cells if the row \
             is whole"
        );
        Ok(())
    }
}

/// Refuses the line with which a failed export ends.
pub(crate) fn refuse_incomplete(line: &[u8]) -> anyhow::Result<()> {
    ensure!(
        line != INCOMPLETE.as_bytes(),
        "the export that wrote this has failed, so keys are missing; repeat the export"
    );
    Ok(())
}

/// Whether a line is the start of an export's header in TSV, which would pass for a pair.
pub(super) fn is_cut_header(line: &[u8]) -> bool {
    [false, true].into_iter().any(|is_hex| {
        let start = format!("{}\t", Title::Key.name(is_hex));
        let rest = line.strip_prefix(start.as_bytes());
        rest.is_some_and(|rest| Title::Value.name(is_hex).as_bytes().starts_with(rest))
    })
}
