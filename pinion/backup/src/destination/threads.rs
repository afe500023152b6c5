//! Runs the blocking operations of directories and archives on threads of their own. Meanwhile the
//! caller's thread takes the answers of stores, and renews its GC barrier.
#![expect(clippy::disallowed_types, reason = "the files are real, and have their own threads")]

use super::{Destination, Pending, Storage};
use bytes::Bytes;
use futures_channel::oneshot;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::sync::Arc;

type Job = Box<dyn FnOnce() + Send>;

/// A [`Storage`] whose operations block. Those that it leaves out are refused.
pub(super) trait Blocking: Send + Sync + 'static {
    const THREADS: usize = 1;
    const IS_STREAM: bool = false;

    fn locate(&self, path: &str) -> String;

    fn put(&self, _path: &str, _bytes: &[u8]) -> io::Result<()> {
        Err(refused())
    }

    fn get(&self, _path: &str, _range: Option<Range<u64>>) -> io::Result<Bytes> {
        Err(refused())
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn list(&self, _folder: &str) -> io::Result<Vec<(String, u64)>> {
        Ok(Vec::new())
    }

    fn passed_over(&self) -> Vec<String> {
        Vec::new()
    }

    fn delete(&self, _path: &str) -> io::Result<()> {
        Err(refused())
    }
}

/// The threads end when this is dropped. Each caller waits for its job, which bounds the queue.
struct Threads<B> {
    blocking: Arc<B>,
    jobs: flume::Sender<Job>,
}

pub(super) fn start<B: Blocking>(blocking: B) -> io::Result<Destination> {
    let (jobs, queue) = flume::unbounded::<Job>();
    for _ in 0..B::THREADS {
        let queue = queue.clone();
        let work = move || queue.iter().for_each(|job| job());
        std::thread::Builder::new().name("backup-files".to_owned()).spawn(work)?;
    }
    Ok(Destination::new(Threads { blocking: Arc::new(blocking), jobs }))
}

/// Reads a range of a file, as far as the file reaches.
pub(super) fn read_range(mut file: &File, range: Range<u64>) -> io::Result<Bytes> {
    let len = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(usize::try_from(len).unwrap_or(usize::MAX))?;
    file.seek(SeekFrom::Start(range.start))?;
    file.take(len).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

fn refused() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "an archive is written once, and then only read")
}

impl<B: Blocking> Threads<B> {
    fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&B) -> io::Result<T> + Send + 'static,
    ) -> Pending<'_, T> {
        let (blocking, (reply, answer)) = (self.blocking.clone(), oneshot::channel());
        // If the threads have ended, the job is dropped, and the answer says so.
        drop(self.jobs.send(Box::new(move || drop(reply.send(job(&blocking))))));
        Box::pin(async { answer.await.map_err(|_| io::Error::other("its thread has ended"))? })
    }
}

impl<B: Blocking> Storage for Threads<B> {
    fn locate(&self, path: &str) -> String {
        self.blocking.locate(path)
    }

    fn put(&self, path: String, bytes: Bytes) -> Pending<'_, ()> {
        self.run(move |files| files.put(&path, &bytes))
    }

    fn get(&self, path: String, range: Option<Range<u64>>) -> Pending<'_, Bytes> {
        self.run(move |files| files.get(&path, range))
    }

    fn folders(&self) -> Pending<'_, Vec<String>> {
        self.run(B::folders)
    }

    fn list(&self, folder: String) -> Pending<'_, Vec<(String, u64)>> {
        self.run(move |files| files.list(&folder))
    }

    fn delete(&self, path: String) -> Pending<'_, ()> {
        self.run(move |files| files.delete(&path))
    }

    fn passed_over(&self) -> futures_util::future::LocalBoxFuture<'_, Vec<String>> {
        Box::pin(async { self.run(|files| Ok(files.passed_over())).await.unwrap_or_default() })
    }

    fn is_stream(&self) -> bool {
        B::IS_STREAM
    }
}
