//! `pinion export`: writes a range of keys to a file.
//!
//! The client reads page after page, and a thread of its own encodes and writes them. So a slow
//! reader of a pipe does not stop the renewal of the GC barrier. The client asks for the next page
//! before it hands one to that thread. Four pages are in memory at most.

mod barrier;
mod destination;
mod encoder;
mod omissions;

use crate::options::export::{ExportArguments, ExportCommand, ExportOptions, Format};
use crate::rows::{Record, counted, progress_bar};
use anyhow::{Context as _, ensure};
use barrier::Barrier;
use destination::Destination;
pub(super) use encoder::Encoder;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::ProgressBar;
use omissions::Expiry;
use pinion_client::{Cluster, Page, Remaining, Scan, Snapshot, TxnPage, TxnRange};
use pinion_common::connection::{ConnectArguments, block_on};
use pinion_common::deadline::{Deadline, Ending, LAST_OUTPUT_MAX};
use pinion_common::exit;
use pinion_common::failure::{Failure, warn};
use pinion_common::printer::{Output, json_line, line};
use pinion_common::signals::{Signals, die_of};
use pinion_common::text::Notation;
use pinion_runtime::pipeline;
use pinion_types::ColumnFamily;
use serde_json::json;
use signal_hook::consts::{SIGINT, SIGTERM};
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

/// Pairs of a raw page at most.
const PAGE_PAIRS_MAX: usize = 4096;
/// Calls for times to live that are in flight at most.
const TTL_CALLS_MAX: usize = 128;
/// How long it may take after a signal to release the GC barrier and remove the partial file.
const STOP_MAX: Duration = Duration::from_secs(20);

/// Gives the error of a transaction its exit status, and its advice.
pub type Explain = fn(anyhow::Error, &ConnectArguments, Notation) -> anyhow::Error;

/// Runs the mode.
pub fn run(arguments: &ExportArguments, explain: Explain) -> anyhow::Result<ExitCode> {
    let arguments = arguments.clone();
    let plan = Plan::new(&arguments.command)
        .map_err(|error| Failure::new(exit::USAGE, format!("{error:#}")))?;
    block_on(async move {
        let client = arguments.connection.open_with(arguments.priority).await?;
        let (ExportCommand::Raw { options, .. } | ExportCommand::Txn { options, .. }) =
            &arguments.command;
        let source = match arguments.command {
            ExportCommand::Raw { family, with_ttl, .. } => {
                Source::Raw { family: family.cf, with_ttl }
            }
            ExportCommand::Txn { at, .. } => Source::Txn(at.snapshot(&client).await?),
        };
        crate::limited::wait_for_limits(&client);
        let ended =
            Box::pin(plan.run(&client, &source, options, arguments.connection.output)).await;
        ended.map_err(|error| explain(error, &arguments.connection, Notation::Plain))
    })
}

/// The range of an export, and its format.
struct Plan {
    start: Vec<u8>,
    end: Vec<u8>,
    encoder: Encoder,
}

enum Source {
    Raw { family: ColumnFamily, with_ttl: bool },
    Txn(Snapshot),
}

impl Plan {
    fn new(command: &ExportCommand) -> anyhow::Result<Self> {
        let (ExportCommand::Raw { options, .. } | ExportCommand::Txn { options, .. }) = command;
        let format = Format::choose(options.format, &options.file)?;
        ensure!(
            format != Format::Jsonl || !(options.bom || options.no_header),
            "--bom and --no-header are for CSV and TSV"
        );
        let (start, end) = Notation::new(options.hex).range(&options.range)?;
        ensure!(end.is_empty() || start <= end, "the range's start is after its end");
        let has_ttl = matches!(command, ExportCommand::Raw { with_ttl: true, .. });
        ensure!(!(has_ttl && options.no_header), "--with-ttl needs the header row");
        Ok(Self { start, end, encoder: Encoder { format, is_hex: options.hex, has_ttl } })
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
        let head = self.encoder.head(options.bom, !options.no_header);
        let mut writer = Writer::start(file, &destination, head, self.encoder)?;
        let ended = match source {
            Source::Raw { family, with_ttl } => {
                let is_reported = destination.is_file() && output == Output::Plain;
                let copy = async {
                    self.copy_raw(client, *family, *with_ttl, &mut writer).await?.warn(is_reported);
                    let range = (self.start.as_slice(), self.end.as_slice());
                    Ok(omissions::warn_of_families(client, *family, range).await?)
                };
                signals.cancel(copy).await
            }
            Source::Txn(snapshot) => {
                let barrier = Barrier::new(client, snapshot.read_ts());
                let copy = async {
                    omissions::warn_of_leases(client).await;
                    self.copy_txn(snapshot, &mut writer).await
                };
                let ended = signals.cancel(barrier.hold(Box::pin(copy))).await;
                barrier.release().await;
                ended
            }
        };
        let (count, remains) = (writer.progress.position(), destination.remains());
        drop(writer);
        match ended {
            Ok(copied) => copied.with_context(|| remains)?,
            Err(signal) => {
                drop(destination);
                let _deadline = Deadline::after(LAST_OUTPUT_MAX, Ending::Signal(signal));
                warn(format_args!("interrupted; {remains}"));
                die_of(signal);
            }
        }
        if destination.is_file() {
            let name = destination.name.clone();
            destination.finish()?;
            report(output, &name, count, source)?;
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn copy_raw(
        &self,
        client: &Cluster,
        family: ColumnFamily,
        with_ttl: bool,
        writer: &mut Writer,
    ) -> anyhow::Result<Expiry> {
        let (mut rest, mut expiry) = (Some(self.start.clone()), Expiry::None(0));
        let read = async || -> anyhow::Result<_> {
            let Some(start) = rest.take() else { return Ok(None) };
            let (end, limit) = (self.end.clone(), PAGE_PAIRS_MAX);
            let mut page =
                client.scan(Scan { family, start, end, limit, ..Scan::default() }).await?;
            rest = page.resume.take().filter(|resume| self.end.is_empty() || *resume < self.end);
            // A page may wait long for the writer, and its keys may get other values meanwhile.
            let timed = match with_ttl {
                true => Some(add_ttls(client, family, records(&page)).await?),
                false => None,
            };
            Ok(Some((page, timed)))
        };
        let write = async |(page, timed): (Page, Option<Vec<Record>>)| {
            writer.write(timed.unwrap_or_else(|| records(&page).collect())).await?;
            if !with_ttl {
                expiry = expiry.after(client, family, page.pairs.iter().map(|it| it.0)).await?;
            }
            Ok(())
        };
        pipeline(read, write).await?;
        writer.finish().await.map(|()| expiry)
    }

    async fn copy_txn(&self, snapshot: &Snapshot, writer: &mut Writer) -> anyhow::Result<()> {
        let mut rest = Some(TxnRange::new(&self.start, &self.end));
        let read = async || -> anyhow::Result<_> {
            let Some(range) = rest.take() else { return Ok(None) };
            let page = snapshot.scan_page(&range).await?;
            rest = range.after(&page);
            Ok(Some(page))
        };
        let write = async |page: TxnPage| {
            let pairs = page.pairs.into_iter().map(|pair| Record::new(pair.key, pair.value.into()));
            writer.write(pairs.collect()).await
        };
        pipeline(read, write).await?;
        writer.finish().await
    }
}

fn records(page: &Page) -> impl Iterator<Item = Record> {
    page.pairs.iter().map(|(key, value)| Record::new(key.into(), value.into()))
}

/// Reads each key's time to live. A key that has gone since the scan is left out.
async fn add_ttls(
    client: &Cluster,
    family: ColumnFamily,
    records: impl Iterator<Item = Record>,
) -> Result<Vec<Record>, pinion_client::Error> {
    let add = async |record: Record| {
        Ok(match client.time_to_live(family, &record.key).await? {
            Remaining::NotFound => None,
            Remaining::Forever => Some(record),
            Remaining::For(time) => Some(Record { ttl: Some(time), ..record }),
        })
    };
    let found = stream::iter(records).map(add).buffered(TTL_CALLS_MAX);
    found.try_filter_map(async |record| Ok(record)).try_collect().await
}

fn report(output: Output, name: &str, count: u64, source: &Source) -> anyhow::Result<()> {
    let mut json = json!({ "exported": count });
    let detail = match source {
        Source::Raw { with_ttl: true, .. } => "with times to live".to_owned(),
        Source::Raw { with_ttl: false, .. } => "without times to live".to_owned(),
        Source::Txn(snapshot) => {
            let read_ts = snapshot.read_ts();
            json["timestamp"] = read_ts.0.into();
            json["timestamp_string"] = read_ts.0.to_string().into();
            format!("as of timestamp {read_ts}")
        }
    };
    match output {
        Output::Json => json_line(&json),
        Output::Plain => {
            line(format!("exported {} to {name}, {detail}", counted(count, "pair")).as_bytes())
        }
    }
}

/// The client's end of the thread that writes.
struct Writer {
    /// `None` after the last page.
    pages: Option<flume::Sender<Vec<Record>>>,
    ended: flume::Receiver<io::Result<()>>,
    name: String,
    /// Its position is the number of pairs.
    progress: ProgressBar,
}

impl Writer {
    fn start(
        mut file: impl Write + Send + 'static,
        destination: &Destination,
        mut text: String,
        encoder: Encoder,
    ) -> anyhow::Result<Self> {
        let ((pages, queue), (end, ended)) = (flume::bounded(1), flume::bounded(1));
        let write = move || {
            // The head waits for the first page, so a refused export writes nothing.
            let written = queue.into_iter().try_for_each(|page: Vec<Record>| {
                for record in page {
                    encoder.row(&record, &mut text);
                }
                file.write_all(text.as_bytes()).map(|()| text.clear())
            });
            // The export may have been given up; ignore the error.
            let _ = end.send(written);
        };
        let thread = std::thread::Builder::new().name("writer".to_owned());
        thread.spawn(write).context("cannot start a thread")?;
        let progress = match destination.is_terminal {
            true => ProgressBar::hidden(),
            false => progress_bar(None, "exporting {spinner} {human_pos} pairs in {elapsed}")?,
        };
        progress.tick();
        Ok(Self { pages: Some(pages), ended, name: destination.name.clone(), progress })
    }

    async fn write(&mut self, page: Vec<Record>) -> anyhow::Result<()> {
        self.progress.inc(page.len() as u64);
        match &self.pages {
            Some(pages) if pages.send_async(page).await.is_ok() => Ok(()),
            // The thread ends early only with an error.
            _ => self.finish().await,
        }
    }

    /// Waits until all pages are written.
    async fn finish(&mut self) -> anyhow::Result<()> {
        self.pages = None;
        let written = self.ended.recv_async().await.context("the writing thread has failed")?;
        written.with_context(|| format!("cannot write to {}", self.name))
    }
}
