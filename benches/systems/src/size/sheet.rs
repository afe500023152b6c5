//! The figures of `bench size`: each is printed at once, and all again in tables at the end.

use crate::bounds::{Bound, Verdicts, print_header};
use anyhow::Result;
use pinion_harness::figures::median;
use std::cell::RefCell;

/// What was measured, such as one store with 6 million keys, and the table that shows it.
#[derive(Clone, PartialEq)]
pub(super) struct Column {
    pub(super) table: String,
    pub(super) name: String,
}

struct Cell {
    column: Column,
    figure: String,
    /// One for each round.
    values: Vec<f64>,
}

#[derive(Default)]
pub(super) struct Sheet {
    cells: RefCell<Vec<Cell>>,
    verdicts: RefCell<Verdicts>,
}

impl Sheet {
    pub(super) fn add(&self, column: &Column, figure: &str, value: f64, bound: Bound) {
        let name = format!("{}, {}: {figure}", column.table, column.name);
        match bound.verdict(value) {
            "" => println!("{name}: {}", show(value)),
            verdict => {
                println!("{name}: {} ({verdict})", show(value));
                self.verdicts.borrow_mut().add(name, value, bound);
            }
        }
        let mut cells = self.cells.borrow_mut();
        match cells.iter_mut().find(|cell| cell.column == *column && cell.figure == figure) {
            Some(cell) => cell.values.push(value),
            None => {
                let (column, figure) = (column.clone(), figure.to_owned());
                cells.push(Cell { column, figure, values: vec![value] });
            }
        }
    }

    /// The median of the rounds; not a number if there were none.
    pub(super) fn median(&self, column: &Column, figure: &str) -> f64 {
        let cells = self.cells.borrow();
        let cell = cells.iter().find(|cell| cell.column == *column && cell.figure == figure);
        cell.and_then(|cell| median(&cell.values)).unwrap_or(f64::NAN)
    }

    /// Prints the tables, and fails if a figure misses its floor.
    pub(super) fn finish(&self) -> Result<()> {
        let cells = self.cells.borrow();
        for table in distinct(cells.iter().map(|cell| &cell.column.table)) {
            let cells = || cells.iter().filter(|cell| cell.column.table == *table);
            let columns = distinct(cells().map(|cell| &cell.column));
            print_header(table, &columns.iter().map(|it| it.name.as_str()).collect::<Vec<_>>());
            for figure in distinct(cells().map(|cell| &cell.figure)) {
                let row: Vec<_> = columns.iter().map(|it| show(self.median(it, figure))).collect();
                println!("| {figure} | {} |", row.join(" | "));
            }
        }
        self.verdicts.take().finish("bound")
    }
}

/// Each item once, in the order of first appearance.
fn distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut found = Vec::new();
    for item in items {
        if !found.contains(&item) {
            found.push(item);
        }
    }
    found
}

fn show(value: f64) -> String {
    let fraction = if value < 0.01 { 4 } else { 2 };
    let decimals = if value >= 100.0 || value.fract() == 0.0 { 0 } else { fraction };
    if value.is_nan() { String::new() } else { format!("{value:.decimals$}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_the_median_but_every_round_must_keep_the_floor() {
        let (sheet, column) = (Sheet::default(), Column { table: "a".into(), name: "b".into() });
        for resident in [0.5, 1.05, 0.75] {
            sheet.add(&column, "resident", resident, Bound::floor(1.0).exact());
        }
        assert_eq!(show(sheet.median(&column, "resident")), "0.75");
        assert_eq!(show(sheet.median(&column, "other")), "");
        assert!(sheet.finish().is_err());
    }
}
