//! The threads of the cores.

use pinion_types::CoreId;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Runs `core` on a thread of its own for each of `cpus`; returns when all have ended. If a core
/// panics, this thread panics at once: the other cores might never end.
pub(crate) fn run<T, G>(cpus: &[Option<usize>], core: &G) -> io::Result<Vec<T>>
where
    T: Send + 'static,
    G: FnOnce(CoreId, Option<usize>) -> io::Result<T> + Clone + Send + 'static,
{
    let mut handles = Vec::new();
    let (panics, first_panic) = std::sync::mpsc::channel();
    for (index, &cpu) in cpus.iter().enumerate() {
        let id = CoreId(u16::try_from(index).map_err(io::Error::other)?);
        let (core, panics) = (core.clone(), panics.clone());
        let handle =
            std::thread::Builder::new().name(format!("core-{index}")).spawn(move || {
                let run = AssertUnwindSafe(|| core(id, cpu));
                catch_unwind(run).unwrap_or_else(|panic| {
                    // After an earlier panic nobody listens; ignore the error.
                    let _ = panics.send(panic);
                    Err(io::Error::other("the core has panicked"))
                })
            })?;
        handles.push(handle);
    }
    drop(panics);
    if let Ok(panic) = first_panic.recv() {
        resume_unwind(panic);
    }
    let ended = handles.into_iter().map(|handle| match handle.join() {
        Ok(ended) => ended,
        Err(panic) => resume_unwind(panic),
    });
    ended.collect()
}
