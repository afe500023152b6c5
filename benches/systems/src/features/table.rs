//! The table of `cargo xtask bench features`, and the worst gaps between its cells.

use super::feature::Feature;
use crate::bounds::print_header;
use crate::clients::{Content, Shape};
use crate::usage::processor_name;
use std::collections::BTreeSet;

/// A smaller ratio may be noise.
const GAP_MIN: f64 = 1.3;

/// The median processor times of one key.
#[derive(Clone, Copy)]
pub(super) struct Cell<'a> {
    pub(super) feature: Feature,
    pub(super) shape: Shape,
    pub(super) interface: &'a str,
    pub(super) in_flight: usize,
    pub(super) client_us: f64,
    pub(super) store_us: f64,
}

impl Cell<'_> {
    fn is_in_row_of(&self, other: &Self) -> bool {
        self.feature == other.feature && self.shape == other.shape
    }

    fn row(&self) -> String {
        if self.feature.has_values() {
            format!("{}, {}", self.feature, self.shape)
        } else {
            self.feature.to_string()
        }
    }

    fn time_us(&self, party: Party) -> f64 {
        match party {
            Party::Client => self.client_us,
            Party::Store => self.store_us,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Party {
    Client,
    Store,
}

/// Two cells of the same work, which differ in the interface or in the content of the values.
struct Gap<'a> {
    party: Party,
    cell: Cell<'a>,
    base: Cell<'a>,
}

impl Gap<'_> {
    fn ratio(&self) -> f64 {
        self.cell.time_us(self.party) / self.base.time_us(self.party)
    }

    fn is_of_content(&self) -> bool {
        self.cell.shape != self.base.shape
    }

    fn name(&self) -> String {
        let party = if self.party == Party::Client { "client" } else { "store" };
        let base = if self.is_of_content() { "text" } else { self.base.interface };
        format!("{}: the {party}'s time, {} / {base}", self.cell.row(), self.cell.interface)
    }
}

pub(super) struct Table<'a> {
    interfaces: Vec<&'a str>,
    /// The cells of a row stand together.
    cells: Vec<Cell<'a>>,
}

impl<'a> Table<'a> {
    pub(super) fn new(interfaces: Vec<&'a str>) -> Self {
        Self { interfaces, cells: Vec::new() }
    }

    pub(super) fn extend(&mut self, cells: Vec<Cell<'a>>) {
        self.cells.extend(cells);
    }

    pub(super) fn print(&self) {
        println!("\nMedians of the rounds, on {}.", processor_name());
        println!("A cell with * has another number of calls in flight than its row.");
        let columns = [&["in flight"], &self.interfaces[..]].concat();
        print_header("processor us a key: client; store", &columns);
        for row in self.cells.chunk_by(Cell::is_in_row_of) {
            println!("{}", self.line(row));
        }
        let gaps = self.worst_gaps();
        if !gaps.is_empty() {
            print_header("the worst gaps of each interface", &["us", "us of the base", "ratio"]);
        }
        for gap in gaps {
            let [time, base] = [gap.cell, gap.base].map(|cell| cell.time_us(gap.party));
            println!("| {} | {time:.2} | {base:.2} | {:.1} |", gap.name(), gap.ratio());
        }
    }

    fn line(&self, row: &[Cell<'_>]) -> String {
        let in_flight = row[0].in_flight;
        let show = |interface: &&str| {
            let cell = row.iter().find(|cell| cell.interface == *interface)?;
            let mark = if cell.in_flight == in_flight { "" } else { " *" };
            Some(format!("{:.2}; {:.2}{mark}", cell.client_us, cell.store_us))
        };
        let cells: Vec<_> = self.interfaces.iter().map(|it| show(it).unwrap_or_default()).collect();
        format!("| {} | {in_flight} | {} |", row[0].row(), cells.join(" | "))
    }

    /// The worst gap of each kind for each interface, the worst first. Without that limit, the
    /// slowest language would fill the list.
    fn worst_gaps(&self) -> Vec<Gap<'a>> {
        let mut gaps = Vec::new();
        for &cell in &self.cells {
            for &base in self.cells.iter().filter(|base| is_base_of(base, &cell)) {
                gaps.extend([Party::Client, Party::Store].map(|party| Gap { party, cell, base }));
            }
        }
        gaps.retain(|gap| gap.ratio() >= GAP_MIN);
        gaps.sort_by(|a, b| b.ratio().total_cmp(&a.ratio()));
        let mut kinds = BTreeSet::new();
        gaps.retain(|gap| kinds.insert((gap.cell.interface, gap.party, gap.is_of_content())));
        gaps
    }
}

/// Whether `base` has done the same work through any interface, or with text through the same one.
fn is_base_of(base: &Cell<'_>, cell: &Cell<'_>) -> bool {
    let with_text = Shape { content: Content::Text, ..cell.shape };
    let is_with_text = base.interface == cell.interface && base.shape == with_text;
    base.feature == cell.feature
        && base.in_flight == cell.in_flight
        && (base.shape == cell.shape || is_with_text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(interface: &str, client_us: f64, store_us: f64) -> Cell<'_> {
        let shape = Shape::SMALL_TEXT;
        Cell { feature: Feature::Get, shape, interface, in_flight: 64, client_us, store_us }
    }

    fn gaps(cells: Vec<Cell<'_>>) -> Vec<String> {
        let gaps = Table { interfaces: Vec::new(), cells }.worst_gaps();
        gaps.iter().map(|gap| format!("{} = {}", gap.name(), gap.ratio())).collect()
    }

    #[test]
    fn an_interface_is_compared_with_the_best_one_for_the_same_work() {
        let cells = vec![
            get("go", 1.1, 3.0),
            get("python", 8.0, 1.0),
            get("tokio", 1.0, 1.1),
            Cell { in_flight: 1, ..get("cli", 50.0, 50.0) },
            Cell { feature: Feature::Put, ..get("python", 4.0, 0.1) },
            Cell { feature: Feature::Put, ..get("tokio", 2.0, 0.1) },
        ];
        let expected = [
            "get, small text: the client's time, python / tokio = 8",
            "get, small text: the store's time, go / python = 3",
        ];
        assert_eq!(gaps(cells), expected);
    }

    #[test]
    fn random_bytes_are_compared_with_text() {
        let shape = Shape { content: Content::Random, ..Shape::SMALL_TEXT };
        let cells = vec![get("cli", 1.0, 2.0), Cell { shape, ..get("cli", 5.0, 1.0) }];
        assert_eq!(gaps(cells), ["get, small random: the client's time, cli / text = 5"]);
    }

    #[test]
    fn a_line_has_a_column_for_each_interface() {
        let row = [get("go", 1.0, 2.0), Cell { in_flight: 1, ..get("cli", 3.0, 4.0) }];
        let line = Table::new(vec!["cpp", "go", "cli"]).line(&row);
        assert_eq!(line, "| get, small text | 64 |  | 1.00; 2.00 | 3.00; 4.00 * |");
    }
}
