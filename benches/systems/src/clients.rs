//! `cargo xtask bench clients`: the processor time that each language's client takes for a key.
//!
//! The folders of benches/clients describe their programs and rows, so this file knows no language.
//! The row `rust` has another subject, and is in [`many_cores`].

mod language;
mod many_cores;
mod values;

pub(crate) use self::language::{Job, Language, Program};
pub(crate) use self::values::{Content, PREFIX, Shape, Size, Values};

use self::language::{Row, ServerKind, Side};
use crate::bounds::{Bound, Verdicts};
use crate::cluster::Builder;
use crate::cost::CLIENT_TIME;
use crate::data_folder;
use crate::load::with_retries;
use crate::resp::Product;
use crate::rounds::{Results, RoundsArguments};
use crate::server::Server;
use anyhow::{Result, ensure};
use clap::Args;
use std::path::{Path, PathBuf};

/// The rows to measure.
#[derive(Args)]
pub(crate) struct ClientsArguments {
    /// Rows or languages, such as `python-batch`, `python` or `rust`. By default all
    #[arg(value_name = "ROW")]
    rows: Vec<String>,
    #[command(flatten)]
    rounds: RoundsArguments,
    /// The processor of the store and of Valkey
    #[arg(long, default_value_t = 0)]
    server_cpu: usize,
    /// The processor of the measuring programs
    #[arg(long, default_value_t = 1)]
    client_cpu: usize,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
}

/// Measures the chosen rows, and goes on after one that fails. Fails if a floor is missed.
pub(crate) fn run(arguments: &ClientsArguments) -> Result<()> {
    let mut languages = Language::all()?;
    let is_rust_chosen = choose(&mut languages, &arguments.rows)?;
    let pinion = arguments.rounds.program()?;
    let mut results = Results::new(arguments.rounds.rounds as usize, &[CLIENT_TIME])?;
    let (mut verdicts, mut broken) = (Verdicts::default(), Vec::new());
    let mut note = |name: &str, measured: Result<()>| {
        if let Err(error) = measured {
            eprintln!("{name}: {error:#}");
            broken.push(name.to_owned());
        }
    };
    for language in &languages {
        let measured = language.build().and_then(|program| {
            let mut rows = language.rows.iter();
            rows.try_for_each(|row| {
                let bench = RowBench::start(arguments, &pinion, row)?;
                bench.measure(&program, &mut results, &mut verdicts)
            })
        });
        note(&language.name, measured);
    }
    results.print()?;
    if is_rust_chosen {
        note(many_cores::ROW, many_cores::run(arguments, &pinion, &mut verdicts));
    }
    let judged = verdicts.finish("figure");
    ensure!(broken.is_empty(), "these did not reach their end: {}", broken.join(", "));
    judged
}

/// Keeps the rows that the user has named, and says whether that of Rust is among them.
fn choose(languages: &mut Vec<Language>, names: &[String]) -> Result<bool> {
    let mut known = vec![many_cores::ROW];
    for language in languages.iter() {
        known.push(&language.name);
        known.extend(language.rows.iter().map(|row| row.name.as_str()));
    }
    known.dedup();
    for name in names {
        ensure!(known.contains(&name.as_str()), "there is no row {name}, but {}", known.join(", "));
    }
    let is_named = |name: &str| names.is_empty() || names.iter().any(|it| it == name);
    for language in languages.iter_mut().filter(|language| !is_named(&language.name)) {
        language.rows.retain(|row| is_named(&row.name));
    }
    languages.retain(|language| !language.rows.is_empty());
    Ok(is_named(many_cores::ROW))
}

/// The two sides of a row. Each has a new server, so that none pays for another's writes.
struct RowBench<'a> {
    row: &'a Row,
    client_cpu: usize,
    sides: Vec<(&'a Side, Server, String)>,
    values: Values,
    _data: tempfile::TempDir,
}

impl<'a> RowBench<'a> {
    fn start(arguments: &ClientsArguments, pinion: &Path, row: &'a Row) -> Result<Self> {
        let (data, cpu) = (data_folder(arguments.directory.as_deref())?, arguments.server_cpu);
        let mut sides = Vec::new();
        for (side, name) in [(&row.ours, "ours"), (&row.base, "base")] {
            let folder = data.path().join(name);
            let (server, address) = match side.server {
                ServerKind::Pinion => {
                    let store = Builder::new(pinion, 1).pinned(cpu).splitting_by_load();
                    store.start(&folder)?.into_store()
                }
                ServerKind::Valkey => {
                    let (server, port) = Product::Valkey.install()?.start(cpu, &folder)?;
                    (server, format!("127.0.0.1:{port}"))
                }
            };
            sides.push((side, server, address));
        }
        let values = Values::compared(data.path())?;
        Ok(Self { row, client_cpu: arguments.client_cpu, sides, values, _data: data })
    }

    fn measure(&self, program: &Program, all: &mut Results, verdicts: &mut Verdicts) -> Result<()> {
        let Row { name, title, ours, base, operations, in_flight, floor, aim } = self.row;
        let sides: Vec<_> = self.sides.iter().map(|it| (&it.0.side, it)).collect();
        for operation in operations {
            let label = format!("{name}, {}", operation.name());
            all.compare(&label, &sides, |(side, server, address), round| {
                let job = Job {
                    side: &side.side,
                    address,
                    operation: operation.name(),
                    in_flight: in_flight.get(),
                    count: side.count.get(),
                    values: &self.values,
                    counted: None,
                };
                if round == 1 {
                    program.fill(&job)?;
                }
                with_retries(|| program.measure(self.client_cpu, &job, server))
            })?;
            let medians = [ours, base].map(|it| all.median(&label, &it.side, CLIENT_TIME));
            if let [Some(ours), Some(base)] = medians {
                let bound = Bound::new(*floor, *aim);
                verdicts.add(format!("{title}: {}", operation.name()), ours / base, bound);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(names: &[&str]) -> Result<(Vec<String>, bool)> {
        let mut languages = Language::all()?;
        let names: Vec<_> = names.iter().map(ToString::to_string).collect();
        let is_rust_chosen = choose(&mut languages, &names)?;
        let rows = languages.into_iter().flat_map(|language| language.rows);
        Ok((rows.map(|row| row.name).collect(), is_rust_chosen))
    }

    #[test]
    fn a_name_chooses_a_row_or_all_rows_of_a_language() {
        assert_eq!(chosen(&["python-batch"]).unwrap(), (vec!["python-batch".to_owned()], false));
        assert_eq!(chosen(&["rust"]).unwrap(), (Vec::new(), true));
        let (python, all) = (chosen(&["python"]).unwrap(), chosen(&[]).unwrap());
        assert!(python.0.len() > 1 && python.0.iter().all(|name| name.starts_with("python")));
        assert!(all.1 && python.0.iter().all(|name| all.0.contains(name)));
    }

    #[test]
    fn an_unknown_row_is_refused_with_the_known_ones() {
        assert!(chosen(&["cobol"]).unwrap_err().to_string().contains("python-batch"));
    }
}
