//! `pinion report`: compares runs of `pinion bench` and logs of other tools, merges their
//! histograms, and checks them against limits.

use crate::options::bench::ReportArguments;
use crate::reports::{
    Attribution, Comparison, FOOTNOTE, Folder, Row, SavedRun, TransactionTable, Verdict,
    has_enough, sum,
};
use pinion_console::failure::Failure;
use pinion_console::printer::Output;
use pinion_console::table::Table;
use pinion_console::{exit, text};
use pinion_runtime::wall_clock;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

/// The exit status when a run meets a condition of `--fail-if`.
const CONDITION_MET: u8 = 1;
/// The latencies that the table shows.
const LATENCIES: [&str; 7] = ["p50", "p90", "p95", "p99", "p99.9", "p99.99", "max"];
/// The changes against the baseline that the table shows.
const CHANGES: [&str; 4] = ["operations_per_second", "p50", "p99", "p99.9"];

/// Runs the mode.
pub fn run(arguments: &ReportArguments) -> anyhow::Result<ExitCode> {
    arguments.report.check(&arguments.given)?;
    let relative = arguments.fail_if.iter().find(|condition| condition.needs_baseline());
    if relative.is_some() && arguments.sum {
        let message = "a sum has no baseline: write two sums, and compare their folders";
        return Err(Failure::new(exit::USAGE, message).into());
    }
    if let (Some(condition), [_]) = (relative, &arguments.runs[..]) {
        let condition = text::name(&condition.text);
        let message = format!("--fail-if '{condition}' needs two runs: give the baseline first");
        return Err(Failure::new(exit::USAGE, message).into());
    }
    let (runs, without_unit) = open(arguments)?;
    let units = arguments.unit.len();
    if units > 1 && units != without_unit {
        let message = format!("--unit has {units} units, but {without_unit} of the logs need one");
        return Err(Failure::new(exit::USAGE, message).into());
    }
    if units > without_unit {
        let message = "--unit is for logs that do not tell their unit, and all of these do";
        return Err(Failure::new(exit::USAGE, message).into());
    }
    let name = arguments.report.name.as_deref();
    let create = |parent: &PathBuf| Folder::create(parent, name, "comparison", wall_clock());
    let folder = arguments.report.parent().map(create).transpose()?;
    let mut comparison = Comparison::new(runs);
    if arguments.sum {
        let scratch = tempfile::tempdir()?;
        let inner = match &folder {
            Some(folder) => folder.inner("sum")?,
            None => Folder::create(scratch.path(), Some("sum"), "", wall_clock())?,
        };
        let mut sum = sum(&mut comparison.runs, &arguments.runs, &inner)?;
        sum.summary["name"] = "sum".into();
        comparison.add_sum(sum);
    }
    let verdict = Verdict::new(comparison.checked(), &arguments.fail_if);
    if let Some(folder) = folder {
        folder.compare(&comparison, &verdict)?;
        eprintln!("report: {}", folder.page());
    }
    let mut stdout = std::io::BufWriter::new(std::io::stdout().lock());
    print(&mut stdout, &comparison.rows(), arguments.output)?;
    stdout.flush()?;
    for warning in comparison.warnings() {
        eprintln!("warning: {}", text::name(&warning));
    }
    for finding in verdict.failed.iter().chain(&verdict.unchecked) {
        eprintln!("pinion: {}", text::name(finding));
    }
    Ok(match (&verdict.failed[..], &verdict.unchecked[..]) {
        ([], []) => ExitCode::SUCCESS,
        ([], _) => ExitCode::from(exit::ERROR),
        _ => ExitCode::from(CONDITION_MET),
    })
}

/// Reads the runs, and counts the logs that do not tell their unit.
fn open(arguments: &ReportArguments) -> anyhow::Result<(Vec<SavedRun>, usize)> {
    let (mut runs, mut without_unit) = (Vec::new(), 0);
    for path in &arguments.runs {
        let mut run = SavedRun::open(path, || {
            without_unit += 1;
            arguments.unit.get(without_unit - 1).or(arguments.unit.last()).copied()
        })?;
        // Logs often differ only in their folder: `before/READ.hdr`, `after/READ.hdr`.
        let namesakes = arguments.runs.iter().filter(|other| other.file_name() == path.file_name());
        if !path.is_dir() && namesakes.count() > 1 {
            run.summary["name"] = path.to_string_lossy().into();
        }
        runs.push(run);
    }
    Ok((runs, without_unit))
}

fn print(out: &mut impl Write, rows: &[Row<'_>], output: Output) -> std::io::Result<()> {
    if output == Output::Json {
        return rows.iter().try_for_each(|row| writeln!(out, "{}", row.json()));
    }
    let headings = [&["run", "calls"], &LATENCIES[..]].concat();
    let mut latencies = Table::new(&headings);
    let absent = rows.iter().any(|row| row.not_found > Some(0)).then_some("not found");
    let mut counts =
        Table::new(&[&["run", "operations/s", "errors", "missed"], absent.as_slice()].concat());
    let mut changes = None;
    let mut has_marks = false;
    for row in rows.iter().flat_map(|row| std::iter::once(row).chain(&row.steps)) {
        let times = row.figures.attribution(None);
        latencies.row(latency_fields(row, &times));
        if let Some(services) = times.service_row(&LATENCIES) {
            has_marks = true;
            latencies.row(services);
        }
        counts.row(count_fields(row, absent.is_some()));
        if !row.changes.is_null() {
            let table = || Table::new(&[&["run", "operations/s"], &CHANGES[1..]].concat());
            changes.get_or_insert_with(table).row(change_fields(row));
        }
    }
    write!(out, "latency of all answered calls\n{}", latencies.text())?;
    if has_marks {
        writeln!(out, "{FOOTNOTE}")?;
    }
    write!(out, "\nthroughput and errors\n{}", counts.text())?;
    if let Some(changes) = changes {
        write!(out, "\nchange against {}\n{}", text::name(&rows[0].name), changes.text())?;
    }
    let mut transactions = TransactionTable::new(Some("run"));
    for row in rows.iter().flat_map(Row::parts) {
        let figures = row.figures;
        transactions.add(&row.name, &figures.transactions, |tag| figures.attribution(Some(tag)));
    }
    if let Some(transactions) = transactions.text() {
        write!(out, "\ntransactions\n{transactions}")?;
    }
    let mut searches = None;
    for row in rows.iter().filter(|row| row.search.is_object()) {
        let table = || Table::new(&["run", "limit", "operations/s", "change"]);
        searches.get_or_insert_with(table).row(search_fields(row));
    }
    if let Some(searches) = searches {
        write!(out, "\nthe highest rate that keeps the limit\n{}", searches.text())?;
    }
    Ok(())
}

fn search_fields(row: &Row<'_>) -> Vec<String> {
    let rate = row.search["rate"].as_u64().map(|rate| rate.to_string());
    let change = row.search["change_percent"].as_f64().map(|by| format!("{by:+.1}%"));
    fields(row, [row.search["limit"].as_str().map(text::name), rate, change])
}

fn latency_fields(row: &Row<'_>, times: &Attribution) -> Vec<String> {
    let latencies = LATENCIES.map(|name| times.cell(name));
    fields(row, std::iter::once(times.calls.len().to_string()).chain(latencies).map(Some))
}

fn count_fields(row: &Row<'_>, has_not_found: bool) -> Vec<String> {
    let throughput = row.figures.throughput().map(|rate| format!("{rate:.0}"));
    let count = |count: Option<u64>| count.map(|count| count.to_string());
    let counts = [throughput, count(row.figures.errors), count(row.figures.missed)];
    fields(row, counts.into_iter().chain(has_not_found.then(|| count(row.not_found))))
}

fn change_fields(row: &Row<'_>) -> Vec<String> {
    let change = |name| {
        row.changes[name]
            .as_f64()
            .filter(|_| name == CHANGES[0] || has_enough(row.compared_calls, name))
    };
    fields(row, CHANGES.map(|name| change(name).map(|by| format!("{by:+.1}%"))))
}

/// The row's name and its figures, with a dash for each that is not known.
fn fields(row: &Row<'_>, figures: impl IntoIterator<Item = Option<String>>) -> Vec<String> {
    let figures = figures.into_iter().map(|figure| figure.unwrap_or_else(|| "-".to_owned()));
    std::iter::once(text::name(&row.name)).chain(figures).collect()
}
