//! The checks of the archive: the scrub reads its files, and the watch looks them up.

use super::format::{Decoder, file_name};
use super::read::read_directory;
use super::runs::EntryRun;
use super::{ArchiveFile, is_unused};
use crate::Error;
use crate::log::Log;
use crate::presence::{Inspection, stat_all};
use pinion_runtime::compiled_once;
use std::num::NonZeroU64;
use std::rc::Rc;
use std::time::Duration;

impl Log {
    /// Checks the runs that are in use, at no more than `rate` bytes a second. Returns the bytes
    /// read and the number of damaged files. See [`unreadable`](Self::unreadable) for the repair.
    #[compiled_once(?Send)]
    pub async fn scrub_archive(&self, rate: NonZeroU64) -> (u64, u64) {
        let files: Vec<_> = self.0.archive.borrow().files.iter().map(|it| it.number).collect();
        let (mut bytes, mut damaged) = (0, 0);
        for number in files {
            let is_due = |file: &&Rc<ArchiveFile>| file.number == number && !is_unused(file);
            let file = self.0.archive.borrow().files.iter().find(is_due).cloned();
            let Some(file) = file.filter(|_| self.may_reclaim()) else { continue };
            match self.scrub_file(&file, rate, &mut bytes).await {
                Ok(is_damaged) => damaged += u64::from(is_damaged),
                Err(error) if !error.may_pass() && !error.is_unsupported() => {
                    log::error!("the scrub cannot read a file: {error}");
                    self.note_unreadable_file(&file);
                    damaged += 1;
                }
                Err(error) => log::warn!("this pass of the scrub leaves a file out: {error}"),
            }
        }
        (bytes, damaged)
    }

    /// Has the streams flushed whose runs are in a missing or truncated file, because no file of
    /// the archive is open. Checks so many files from the number `next` on, and moves that past
    /// them. Returns whether all are there.
    pub(in crate::log) async fn look_at_archive(
        &self,
        next: &mut u64,
        count: usize,
        look: &Inspection<'_>,
    ) -> Result<bool, Error> {
        // A file is not removed while it is held here.
        let files: Vec<_> = {
            let archive = self.0.archive.borrow();
            let due = archive.files.iter().filter(|file| file.number >= *next && !is_unused(file));
            due.take(count).cloned().collect()
        };
        *next = files.get(count - 1).map_or(0, |last| last.number + 1);
        let path = |file: &Rc<ArchiveFile>| self.0.directory.join(file_name(file.number));
        let named = stat_all(files.iter().map(path).collect()).await?;
        let mut is_whole = true;
        for (file, named) in files.iter().zip(named) {
            if named.is_none_or(|named| named.len < file.bytes) {
                look.report(&path(file), "is missing or truncated");
                self.note_unreadable_file(file);
                is_whole = false;
            }
        }
        Ok(is_whole)
    }

    fn note_unreadable_file(&self, file: &Rc<ArchiveFile>) {
        let state = &mut *self.0.state.borrow_mut();
        for (id, stream) in &state.streams {
            for run in stream.runs.iter().filter(|run| is_in(run, file)) {
                state.damage.note_unreadable(*id, run.end().previous());
            }
        }
    }

    /// Returns whether the file is damaged.
    async fn scrub_file(
        &self,
        file: &Rc<ArchiveFile>,
        rate: NonZeroU64,
        bytes: &mut u64,
    ) -> Result<bool, Error> {
        let (path, mut decoder) =
            (self.0.directory.join(file_name(file.number)), Decoder::default());
        let is_here = |run: &&EntryRun| is_in(run, file);
        let rows = read_directory(&path, file.bytes, &mut decoder).await?.map(|(_, rows)| rows);
        if rows.is_none() {
            // The next start would find none of its runs.
            self.note_unreadable_file(file);
        }
        for row in rows.into_iter().flatten() {
            let run = self.with(row.stream, |it| it.runs.get(row.first).filter(is_here).cloned());
            let Some(run) = run.flatten() else { continue };
            if run.read(&path, row.stream, &mut decoder).await?.len() < row.count as usize {
                self.0.state.borrow_mut().damage.note_unreadable(row.stream, run.end().previous());
            }
            let len = u64::from(run.len);
            *bytes += len;
            pinion_runtime::sleep(Duration::from_nanos(len * 1_000_000_000 / rate)).await;
        }
        if decoder.has_met_damage {
            log::error!("the scrub has found {} damaged or missing", path.display());
        }
        Ok(decoder.has_met_damage)
    }
}

fn is_in(run: &EntryRun, file: &Rc<ArchiveFile>) -> bool {
    run.file.as_ref().is_some_and(|it| Rc::ptr_eq(it, file))
}
