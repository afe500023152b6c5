//! Reports of what `pinion bench` measures within a benchmark of ours: one for each row of its
//! table, and a page that compares them.

use crate::server;
use crate::workspace::{self, Tree};
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// The name of the comparison among the reports.
const PAGE: &str = "rows";

fn folder(measurement: &str) -> PathBuf {
    workspace::target().join("reports").join(measurement)
}

/// Forgets the reports of an earlier run.
pub(crate) fn begin(measurement: &str) -> Result<()> {
    server::fresh(&folder(measurement))
}

/// Lets a call of `pinion bench` with these arguments write its report, in the place of an earlier
/// one of the same row, and leave its records for the next row. Earlier versions ignore it.
pub(crate) fn record(command: &mut Command, measurement: &str, row: &[&str]) -> Result<()> {
    let words = row.iter().filter(|word| **word != "--no-load" && **word != "--workload");
    let words: Vec<_> = words.map(|word| word.trim_start_matches('-')).collect();
    let (reports, name) = (folder(measurement), words.join(" "));
    let report = reports.join(&name);
    if report.exists() {
        std::fs::remove_dir_all(report)?;
    }
    command.env("PINION_REPORTS", reports).env("PINION_REPORT_NAME", name);
    command.env("PINION_BENCH_KEEP", "true");
    Ok(())
}

/// Compares the last report of each row on one page. If it is `published`, it also replaces the one
/// in docs/reports. `program` writes the page; by default this tree's is built.
pub(crate) fn end(measurement: &str, published: bool, program: Option<&Path>) -> Result<()> {
    let reports = folder(measurement);
    let listed: std::io::Result<Vec<_>> = std::fs::read_dir(&reports)?.collect();
    let mut rows: Vec<_> = listed?.into_iter().map(|entry| entry.path()).collect();
    // To load the records is no row.
    rows.retain(|row| !row.to_string_lossy().split(['/', ' ']).any(|word| word == "load"));
    rows.sort();
    ensure!(!rows.is_empty(), "{} has no reports", reports.display());
    let pinion = match program {
        Some(program) => program.to_owned(),
        None => Tree::here().build_release("pinion", "pinion")?,
    };
    let mut compare = Command::new(pinion);
    compare.arg("report").args(rows).arg("--reports").arg(&reports).args(["--name", PAGE]);
    // It warns of each way in which the rows differ, and they are meant to.
    let Output { status, stderr, .. } = compare.output().context("cannot run `pinion report`")?;
    ensure!(status.success(), "pinion report: {}", String::from_utf8_lossy(&stderr));
    eprintln!("report: {}", reports.join(PAGE).join("index.html").display());
    if published {
        let pages = workspace::root().join("docs/reports");
        std::fs::create_dir_all(&pages)?;
        let page = pages.join(format!("{measurement}.html"));
        std::fs::copy(reports.join(PAGE).join("index.html"), &page)
            .with_context(|| format!("cannot write {}", page.display()))?;
        eprintln!("wrote {}", page.display());
    }
    Ok(())
}
