//! The threads of the cores.

use pinion_types::CoreId;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::thread::JoinHandle;

/// Runs `core` on a thread of its own for each of `cpus`; returns when all have ended. If a core
/// panics or fails, so does this thread at once: the other cores might never end.
pub(crate) fn run<T, G>(cpus: &[Option<usize>], core: &G) -> io::Result<Vec<T>>
where
    T: Send + 'static,
    G: FnOnce(CoreId, Option<usize>) -> io::Result<T> + Clone + Send + 'static,
{
    let mut handles = Vec::new();
    let (failures, first_failure) = std::sync::mpsc::channel();
    for (index, &cpu) in cpus.iter().enumerate() {
        let id = CoreId(u16::try_from(index).map_err(io::Error::other)?);
        let (core, failures) = (core.clone(), failures.clone());
        let handle =
            std::thread::Builder::new().name(format!("core-{index}")).spawn(move || {
                let failure = match catch_unwind(AssertUnwindSafe(|| core(id, cpu))) {
                    Ok(Ok(result)) => return Some(result),
                    Ok(Err(error)) => Ok(error),
                    Err(panic) => Err(panic),
                };
                // After an earlier failure nobody listens; ignore the error.
                let _ = failures.send(failure);
                None
            })?;
        handles.push(handle);
    }
    drop(failures);
    if let Ok(failure) = first_failure.recv() {
        return Err(failure.unwrap_or_else(|panic| resume_unwind(panic)));
    }
    let join = |handle: JoinHandle<_>| handle.join().unwrap_or_else(|panic| resume_unwind(panic));
    Ok(handles.into_iter().filter_map(join).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_that_cannot_start_does_not_wait_for_the_others() {
        let end = std::sync::Arc::new(std::sync::Barrier::new(2));
        let awaited = end.clone();
        let core = move |id: CoreId, _| match id.0 {
            0 => Ok(awaited.wait()),
            _ => Err(io::ErrorKind::OutOfMemory.into()),
        };
        assert_eq!(run(&[None; 2], &core).unwrap_err().kind(), io::ErrorKind::OutOfMemory);
        end.wait();
    }
}
