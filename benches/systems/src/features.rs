//! `cargo xtask bench features`: the client's and the store's processor time for each feature,
//! through each interface and with each kind of values.

mod command_line;
mod feature;
mod table;

use self::command_line::CommandLine;
use self::feature::{Feature, Work};
use self::table::{Cell, Table};
use crate::clients::{Content, Job, Language, Program, Shape, Size, Values};
use crate::cluster::Builder;
use crate::cost::{CLIENT_TIME, Cost, TIME};
use crate::data_folder;
use crate::rounds::{Results, existing};
use crate::server::Server;
use crate::workspace::Tree;
use anyhow::{Result, ensure};
use clap::{Args, ValueEnum as _, value_parser};
use std::path::{Path, PathBuf};

/// The name of the command line among the interfaces.
const COMMAND_LINE: &str = "cli";
/// A quick run makes this fraction of the calls.
const QUICK_DIVISOR: usize = 4;

/// The rows and columns to measure.
#[derive(Args)]
pub(crate) struct FeaturesArguments {
    /// Folders of benches/clients, or `cli`, with commas between them. By default all
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    clients: Vec<String>,
    /// The features, with commas between them. By default all
    #[arg(long, value_delimiter = ',')]
    features: Vec<Feature>,
    /// The sizes of the values
    #[arg(long, value_delimiter = ',', default_value = "small,large")]
    sizes: Vec<Size>,
    /// The contents of the values
    #[arg(long, value_delimiter = ',', default_value = "text,random")]
    contents: Vec<Content>,
    /// Calls in flight, in place of each feature's own number
    #[arg(long, value_parser = value_parser!(u16).range(1..=256))]
    in_flight: Option<u16>,
    /// One round, with a quarter of the calls
    #[arg(long, conflicts_with = "rounds")]
    quick: bool,
    /// Rounds; the medians count
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Measure this `pinion` program, as the store and as the command line. By default a release
    /// build is made
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Measure the clients and the program of this commit, in place of this tree's
    #[arg(long)]
    commit: Option<String>,
    /// The processor of the store
    #[arg(long, default_value_t = 0)]
    server_cpu: usize,
    /// The processor of the clients
    #[arg(long, default_value_t = 1)]
    client_cpu: usize,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
}

/// A way to call a store.
enum Interface {
    Client(Box<Language>, Program),
    CommandLine,
}

/// A new store that has the keys of one row.
struct RowStore<'a> {
    server: Server,
    address: &'a str,
    values: &'a Values,
    command_line: CommandLine<'a>,
}

/// Measures all cells, and goes on after one that fails.
pub(crate) fn run(arguments: &FeaturesArguments) -> Result<()> {
    let languages = choose(Language::all()?, &arguments.clients)?;
    let tree = arguments.commit.as_deref().map_or_else(|| Ok(Tree::here()), Tree::at)?;
    let build = || tree.build_release("pinion", "pinion");
    let pinion = arguments.program.as_deref().map_or_else(build, existing)?;
    let mut interfaces = Vec::new();
    for language in languages {
        let program = language.build_in(&tree)?;
        interfaces.push(Interface::Client(Box::new(language), program));
    }
    if is_chosen(&arguments.clients, COMMAND_LINE) {
        interfaces.push(Interface::CommandLine);
    }
    let mut table = Table::new(interfaces.iter().map(Interface::name).collect());
    let mut failed = Vec::new();
    for (feature, shape) in arguments.rows() {
        let able: Vec<_> = interfaces.iter().filter(|it| it.has(feature)).collect();
        if able.is_empty() {
            continue;
        }
        match measure_row(arguments, &pinion, feature, shape, &able) {
            Ok(cells) => table.extend(cells),
            Err(error) => {
                eprintln!("{feature}, {shape}: {error:#}");
                failed.push(format!("{feature}, {shape}"));
            }
        }
    }
    table.print();
    ensure!(failed.is_empty(), "these rows did not reach their end: {}", failed.join("; "));
    Ok(())
}

fn is_chosen(names: &[String], name: &str) -> bool {
    names.is_empty() || names.iter().any(|it| it == name)
}

/// Keeps the languages that the user has named.
fn choose(mut languages: Vec<Language>, names: &[String]) -> Result<Vec<Language>> {
    let known: Vec<_> = languages.iter().map(|it| it.name.as_str()).chain([COMMAND_LINE]).collect();
    for name in names {
        let is_known = known.contains(&name.as_str());
        ensure!(is_known, "there is no client {name}, but {}", known.join(", "));
    }
    languages.retain(|language| is_chosen(names, &language.name));
    Ok(languages)
}

impl FeaturesArguments {
    fn rows(&self) -> Vec<(Feature, Shape)> {
        let features =
            if self.features.is_empty() { Feature::value_variants() } else { &self.features };
        let mut rows = Vec::new();
        for &feature in features {
            if !feature.has_values() {
                rows.push((feature, Shape::SMALL_TEXT));
                continue;
            }
            for &size in &self.sizes {
                let shapes = self.contents.iter().map(|&content| Shape { size, content });
                rows.extend(shapes.map(|shape| (feature, shape)));
            }
        }
        rows
    }

    fn work(&self, interface: &Interface, feature: Feature, size: Size) -> Work {
        let in_flight = match interface {
            Interface::CommandLine => CommandLine::in_flight(feature),
            Interface::Client(..) => self.in_flight.map_or(feature.in_flight(), usize::from),
        };
        let work = feature.work(size, in_flight);
        let divisor = if self.quick { QUICK_DIVISOR } else { 1 };
        Work { calls: work.calls.div_ceil(divisor), ..work }
    }
}

/// The interfaces take turns at one new store.
fn measure_row<'a>(
    arguments: &FeaturesArguments,
    pinion: &Path,
    feature: Feature,
    shape: Shape,
    interfaces: &[&'a Interface],
) -> Result<Vec<Cell<'a>>> {
    let data = data_folder(arguments.directory.as_deref())?;
    let values = &Values::write(data.path(), shape, feature::key_count(shape.size))?;
    // An atomic batch must stay within one region.
    let builder = Builder::new(pinion, 1).settings("region.split_size = '0'");
    let builder = builder.pinned(arguments.server_cpu);
    let (server, address) = builder.start(&data.path().join("store"))?.into_store();
    let address = address.as_str();
    let cpu = arguments.client_cpu;
    let command_line = CommandLine { pinion, address, cpu, folder: data.path(), values };
    command_line.fill(feature)?;
    let store = RowStore { server, address, values, command_line };
    let row = format!("{feature}, {shape}");
    let work = |interface: &Interface| arguments.work(interface, feature, shape.size);
    let sides: Vec<_> = interfaces.iter().map(|&it| (it.name(), it)).collect();
    let rounds = if arguments.quick { 1 } else { arguments.rounds as usize };
    let mut results = Results::new(rounds, &[CLIENT_TIME, TIME])?;
    results.compare(&row, &sides, |interface, _| interface.measure(&store, work(interface)))?;
    let cell = |&(name, interface): &(&'a str, &Interface)| {
        let [client_us, store_us] =
            [CLIENT_TIME, TIME].map(|it| results.median(&row, name, it).unwrap_or(f64::NAN));
        let in_flight = work(interface).in_flight;
        Cell { feature, shape, interface: name, in_flight, client_us, store_us }
    };
    Ok(sides.iter().map(cell).collect())
}

impl Interface {
    fn name(&self) -> &str {
        match self {
            Self::Client(language, _) => &language.name,
            Self::CommandLine => COMMAND_LINE,
        }
    }

    fn has(&self, feature: Feature) -> bool {
        match self {
            Self::Client(language, _) => {
                feature != Feature::Export && !language.lacks.contains(&feature.to_string())
            }
            Self::CommandLine => feature != Feature::BatchGet,
        }
    }

    /// The cost of one key.
    fn measure(&self, store: &RowStore<'_>, work: Work) -> Result<Cost> {
        let Self::Client(language, program) = self else {
            return store.command_line.measure(work, &store.server);
        };
        let job = Job {
            side: &language.side,
            address: store.address,
            operation: &work.feature.to_string(),
            in_flight: work.in_flight,
            count: work.calls,
            values: store.values,
            counted: None,
        };
        let mut cost = program.measure(store.command_line.cpu, &job, &store.server)?;
        let keys = f64::from(u32::try_from(work.feature.keys_in_call(store.values.count()))?);
        cost.usage.client_us /= keys;
        cost.usage.server_us /= keys;
        Ok(cost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        arguments: FeaturesArguments,
    }

    #[test]
    fn a_feature_without_values_has_one_row() {
        let line = Line::parse_from(["bench", "--features", "swap,lock", "--sizes", "large"]);
        let rows = line.arguments.rows();
        let names: Vec<_> = rows.iter().map(|row| format!("{}, {}", row.0, row.1)).collect();
        assert_eq!(names, ["swap, large text", "swap, large random", "lock, small text"]);
    }

    #[test]
    fn clients_are_chosen_by_their_folders() {
        let chosen = |name: &str| choose(Language::all().unwrap(), &[name.to_owned()]);
        assert_eq!(chosen("go").unwrap().iter().map(|it| &it.name).collect::<Vec<_>>(), ["go"]);
        assert!(chosen(COMMAND_LINE).unwrap().is_empty());
        assert!(chosen("cobol").unwrap_err().to_string().contains("typescript"));
    }

    #[test]
    fn a_language_lacks_only_features_that_exist() {
        for name in Language::all().unwrap().iter().flat_map(|language| &language.lacks) {
            assert!(Feature::from_str(name, false).is_ok(), "{name}");
        }
    }
}
