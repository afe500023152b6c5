//! A destination for backups that keeps its files in memory.

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use pinion_backup::{Destination, Storage};
use pinion_runtime::{random_u64, sleep};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

pub(crate) type Files = BTreeMap<String, Bytes>;

/// A destination in virtual time. The real ones need threads, which the simulator does not have.
#[derive(Clone, Default)]
pub(crate) struct MemoryDestination(pub(crate) Rc<RefCell<Files>>);

impl MemoryDestination {
    pub(crate) fn of(files: &Files) -> Destination {
        Destination::new(Self(Rc::new(files.clone().into())))
    }

    fn soon<T>(
        &self,
        work: impl FnOnce(&mut Files) -> io::Result<T> + 'static,
    ) -> LocalBoxFuture<'_, io::Result<T>> {
        Box::pin(async {
            sleep(Duration::from_micros(random_u64() % 5000)).await;
            work(&mut self.0.borrow_mut())
        })
    }
}

impl Storage for MemoryDestination {
    fn locate(&self, path: &str) -> String {
        path.to_owned()
    }

    fn put(&self, path: String, bytes: Bytes) -> LocalBoxFuture<'_, io::Result<()>> {
        self.soon(|files| {
            assert_eq!(files.insert(path, bytes), None, "a file is written once");
            Ok(())
        })
    }

    fn get(&self, path: String, part: Option<Range<u64>>) -> LocalBoxFuture<'_, io::Result<Bytes>> {
        self.soon(move |files| {
            let file = files.get(&path).ok_or(io::ErrorKind::NotFound)?;
            let within = |at| usize::try_from(at).unwrap().min(file.len());
            Ok(part.map_or(file.clone(), |part| file.slice(within(part.start)..within(part.end))))
        })
    }

    fn folders(&self) -> LocalBoxFuture<'_, io::Result<Vec<String>>> {
        self.soon(|files| {
            let folders = files.keys().map(|path| path.split_once('/').unwrap().0.to_owned());
            Ok(folders.collect::<BTreeSet<_>>().into_iter().collect())
        })
    }

    fn list(&self, folder: String) -> LocalBoxFuture<'_, io::Result<Vec<(String, u64)>>> {
        self.soon(move |files| {
            let file = |(path, bytes): (&String, &Bytes)| {
                Some((path.strip_prefix(&folder)?[1..].to_owned(), bytes.len() as u64))
            };
            Ok(files.iter().filter_map(file).collect())
        })
    }

    fn delete(&self, path: String) -> LocalBoxFuture<'_, io::Result<()>> {
        self.soon(move |files| {
            files.remove(&path);
            Ok(())
        })
    }
}
