//! `pinion export`: writes a range of keys to a file.
//!
//! The client reads page after page, and a thread of its own encodes and writes them. So a slow
//! reader of a pipe does not stop the renewal of the GC barrier. The client asks for the next page
//! before it hands one to that thread. Four pages are in memory at most.

mod barrier;
mod compressor;
mod destination;
mod encoder;
mod families;
mod leased;
mod lifetimes;
mod writer;

use crate::options::export::{ExportArguments, ExportCommand, ExportOptions, Format};
use crate::rows::counted;
use anyhow::{Context as _, ensure};
use barrier::Barrier;
use compressor::{Compression, Compressor};
use destination::Destination;
pub(super) use encoder::Encoder;
pub use encoder::Lifetime;
use leased::LeasedKeys;
pub use lifetimes::TimedPairs;
use pinion_client::{Cluster, Pairs, Scan, Snapshot, TxnPage, TxnRange};
use pinion_console::connection::{ConnectArguments, block_on};
use pinion_console::deadline::{Deadline, LAST_OUTPUT_MAX, Termination};
use pinion_console::exit;
use pinion_console::failure::{Failure, warn};
use pinion_console::printer::{Output, json_line, line};
use pinion_console::signals::{Signals, die_of};
use pinion_console::text::Notation;
use pinion_runtime::pipeline;
use pinion_types::ColumnFamily;
use serde_json::json;
use signal_hook::consts::{SIGINT, SIGTERM};
use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;
use writer::Writer;

/// Pairs of a raw page at most.
const PAGE_PAIRS_MAX: usize = 4096;
/// How long it may take after a signal to release the GC barrier and remove the partial file.
const STOP_MAX: Duration = Duration::from_secs(20);

/// Gives the error of a transaction its exit status, and its advice.
pub type Explain = fn(anyhow::Error, &ConnectArguments, Notation) -> anyhow::Error;

/// Runs the mode.
pub fn run(arguments: &ExportArguments, explain: Explain) -> anyhow::Result<ExitCode> {
    let arguments = arguments.clone();
    let plan = ExportPlan::new(&arguments.command)
        .map_err(|error| Failure::new(exit::USAGE, format!("{error:#}")))?;
    block_on(async move {
        let (ExportCommand::Raw { options, .. } | ExportCommand::Txn { options, .. }) =
            &arguments.command;
        let opened = open(&arguments).await;
        let (client, source) = opened.inspect_err(|_| writer::fail_unbegun(&options.file))?;
        crate::limited::wait_for_limits(&client);
        let ended =
            Box::pin(plan.run(&client, &source, options, arguments.connection.output)).await;
        ended.map_err(|error| explain(error, &arguments.connection, Notation::Plain))
    })
}

async fn open(arguments: &ExportArguments) -> anyhow::Result<(Cluster, Source)> {
    let client = arguments.connection.open_with(arguments.priority).await?;
    let source = match arguments.command {
        ExportCommand::Raw { cf, .. } => Source::Raw(cf),
        ExportCommand::Txn { at, .. } => Source::Txn(at.snapshot(&client).await?),
    };
    Ok((client, source))
}

/// The range of an export, and its format.
struct ExportPlan {
    start: Vec<u8>,
    end: Vec<u8>,
    encoder: Encoder,
    compression: Option<Compression>,
}

enum Source {
    /// The family, if the user has named one.
    Raw(Option<ColumnFamily>),
    Txn(Snapshot),
}

impl ExportPlan {
    fn new(command: &ExportCommand) -> anyhow::Result<Self> {
        let (ExportCommand::Raw { options, .. } | ExportCommand::Txn { options, .. }) = command;
        let (compression, name) = Compression::of_name(&options.file)?;
        let format = Format::choose(options.format, &name)?;
        ensure!(
            format != Format::Jsonl || !(options.bom || options.no_header),
            "--bom and --no-header are for CSV and TSV"
        );
        let (start, end) = Notation::new(options.hex).range(&options.range)?;
        ensure!(end.is_empty() || start <= end, "the range's start is after its end");
        let lifetime = match command {
            ExportCommand::Raw { with_ttl: true, .. } => Lifetime::Ttl,
            ExportCommand::Raw { with_ttl: false, .. } => Lifetime::Expiry,
            ExportCommand::Txn { .. } => Lifetime::Endless,
        };
        let has_header = !options.no_header;
        let encoder = Encoder { format, is_hex: options.hex, has_header, lifetime };
        Ok(Self { start, end, encoder, compression })
    }

    async fn run(
        &self,
        client: &Cluster,
        source: &Source,
        options: &ExportOptions,
        output: Output,
    ) -> anyhow::Result<ExitCode> {
        let (destination, file) = Destination::open(&options.file, options.force)?;
        let signals = Signals::catch_for(&[SIGINT, SIGTERM], STOP_MAX)?;
        let head = self.encoder.head(options.bom);
        let file = Compressor::new(file, self.compression)?;
        let mut writer = Writer::start(file, &destination, head, self.encoder)?;
        let ended = match source {
            Source::Raw(family) => {
                let copy = async {
                    let family = families::choose(client, *family, &self.start, &self.end).await?;
                    self.copy_raw(client, family, &mut writer).await.map(|()| 0)
                };
                signals.cancel(copy).await
            }
            Source::Txn(snapshot) => {
                let barrier = Barrier::new(client, snapshot);
                let copy = self.copy_txn(snapshot, &mut writer);
                let ended = signals.cancel(barrier.hold(Box::pin(copy))).await;
                barrier.release().await;
                ended
            }
        };
        let (count, remains) = (writer.close().await, destination.remains());
        let leased = match ended {
            Ok(copied) => copied.with_context(|| remains)?,
            Err(signal) => {
                drop(destination);
                let _deadline = Deadline::after(LAST_OUTPUT_MAX, Termination::Signal(signal));
                warn(format_args!("interrupted; {remains}"));
                die_of(signal);
            }
        };
        let name = destination.is_file().then(|| destination.name.clone());
        destination.finish()?;
        report(output, name.as_deref(), count, leased, source).map(|()| ExitCode::SUCCESS)
    }

    async fn copy_raw(
        &self,
        client: &Cluster,
        family: ColumnFamily,
        writer: &mut Writer,
    ) -> anyhow::Result<()> {
        let mut rest = Some(self.start.clone());
        let read = async || -> anyhow::Result<_> {
            let Some(start) = rest.take() else { return Ok(None) };
            let (end, limit) = (self.end.clone(), PAGE_PAIRS_MAX);
            let scan = Scan { family, start, end, limit, ..Scan::default() };
            let pairs;
            (pairs, rest) = TimedPairs::read(client, scan, self.encoder.lifetime).await?;
            Ok(Some(pairs))
        };
        pipeline(read, async |pairs| writer.write(pairs).await).await?;
        writer.finish().await
    }

    /// Returns how many keys were left out because they belong to leases.
    async fn copy_txn(&self, snapshot: &Snapshot, writer: &mut Writer) -> anyhow::Result<u64> {
        let leased = LeasedKeys::read(snapshot, &self.start, &self.end).await?;
        let mut left_out = 0;
        let mut rest = Some(TxnRange::new(&self.start, &self.end));
        let read = async || -> anyhow::Result<_> {
            let Some(range) = rest.take() else { return Ok(None) };
            let page = snapshot.scan_page(&range).await?;
            rest = range.after(&page);
            Ok(Some(page))
        };
        let write = async |mut page: TxnPage| {
            let found = page.pairs.len();
            page.pairs.retain(|pair| !leased.contains(pair));
            left_out += (found - page.pairs.len()) as u64;
            // One buffer goes to the writer, because freeing memory of another thread is slow.
            let bytes = page.pairs.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
            let mut pairs = Pairs::with_capacity(page.pairs.len(), bytes);
            for pair in page.pairs {
                pairs.push(&pair.key, &pair.value);
            }
            writer.write(TimedPairs::endless(pairs)).await
        };
        pipeline(read, write).await?;
        writer.finish().await.map(|()| left_out)
    }
}

/// Prints the counts. `file` is `None` for a stream, whose counts go to standard error.
fn report(
    output: Output,
    file: Option<&str>,
    count: u64,
    leased: u64,
    source: &Source,
) -> anyhow::Result<()> {
    let mut json = json!({ "exported": count });
    let mut parts = vec![format!("exported {}", counted(count, "pair"))];
    parts.extend(file.map(|name| format!(" to {name}")));
    if let Source::Txn(snapshot) = source {
        let read_ts = snapshot.read_ts();
        json["leased"] = leased.into();
        json["timestamp"] = read_ts.0.into();
        json["timestamp_string"] = read_ts.0.to_string().into();
        parts.push(format!(", as of timestamp {read_ts}"));
    }
    parts.extend((leased > 0).then(|| format!("; left out {}", counted(leased, "leased key"))));
    match (output, file) {
        (Output::Json, Some(_)) => return json_line(&json),
        (Output::Plain, Some(_)) => return line(parts.concat().as_bytes()),
        (Output::Json, None) => writeln!(io::stderr(), "{json}")?,
        (Output::Plain, None) if leased > 0 => warn(parts.concat()),
        (Output::Plain, None) => {}
    }
    Ok(())
}
