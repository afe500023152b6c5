//! The thread that encodes and writes the pages of an export.
//!
//! A stream cannot be taken back. So that of a failed export ends with a line that no import takes,
//! and its compressed data gets no end.

use super::Encoder;
use super::compressor::Compressor;
use super::destination::Destination;
use super::lifetimes::TimedPairs;
use crate::rows::{INCOMPLETE, progress_bar};
use anyhow::Context as _;
use indicatif::ProgressBar;
use pinion_console::deadline::LAST_OUTPUT_MAX;
use pinion_runtime::time::timeout;
use std::io::{self, IsTerminal as _, Write};
use std::path::Path;

/// The client's end of the thread that writes.
pub(super) struct Writer {
    /// `None` after the last page. The message `None` says that the export is complete.
    pages: Option<flume::Sender<Option<TimedPairs>>>,
    ended: flume::Receiver<io::Result<()>>,
    name: String,
    /// Its position is the number of pairs.
    progress: ProgressBar,
}

impl Writer {
    pub(super) fn start(
        file: Compressor<impl Write + Send + 'static>,
        destination: &Destination,
        head: Vec<u8>,
        encoder: Encoder,
    ) -> anyhow::Result<Self> {
        let ((pages, queue), (end, ended)) = (flume::bounded(1), flume::bounded(1));
        let is_terminal = destination.is_terminal;
        let write = move || {
            let written = write_pages(queue, file, head, encoder, is_terminal);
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

    pub(super) async fn write(&mut self, page: TimedPairs) -> anyhow::Result<()> {
        self.progress.inc(page.len() as u64);
        match &self.pages {
            Some(pages) if pages.send_async(Some(page)).await.is_ok() => Ok(()),
            // The thread ends early only with an error.
            _ => self.finish().await,
        }
    }

    /// Waits until all pages are written.
    pub(super) async fn finish(&mut self) -> anyhow::Result<()> {
        if let Some(pages) = self.pages.take() {
            // A thread that has ended reports its error below.
            let _ = pages.send_async(None).await;
        }
        let written = self.ended.recv_async().await.context("the writing thread has failed")?;
        written.with_context(|| format!("cannot write to {}", self.name))
    }

    /// Returns the number of pairs. If the export is not complete, it waits a short time for the
    /// stream's last line, which its reader may never take.
    pub(super) async fn close(mut self) -> u64 {
        self.pages = None;
        timeout(LAST_OUTPUT_MAX, self.ended.recv_async()).await;
        self.progress.position()
    }
}

/// Ends standard output for an export that has failed before it had a [`Writer`]. An empty stream
/// would pass for the export of an empty range.
pub(super) fn fail_unbegun(file: &Path) {
    if file.as_os_str() == "-" && !io::stdout().is_terminal() {
        // The export's own error says more.
        let _ = writeln!(io::stdout(), "{INCOMPLETE}");
    }
}

fn write_pages(
    queue: flume::Receiver<Option<TimedPairs>>,
    mut file: Compressor<impl Write>,
    mut text: Vec<u8>,
    encoder: Encoder,
    is_terminal: bool,
) -> io::Result<()> {
    for page in queue {
        for (key, value, millis) in page.iter().flat_map(TimedPairs::iter) {
            encoder.row(key, value, millis, &mut text);
        }
        file.writer().write_all(&text)?;
        text.clear();
        if page.is_none() {
            return file.finish();
        }
    }
    if !is_terminal {
        file.writer().write_all(format!("{INCOMPLETE}\n").as_bytes())?;
    }
    file.writer().flush()
}
