//! The processors of this process. macOS pins no thread.

use crate::executor::{ExecutorConfig, ExecutorError};
use std::io;

/// No value of this type exists.
pub(crate) enum CpuSet {}

/// Whether `config` names cores, and pins none.
pub(crate) fn check_processors(config: &ExecutorConfig) -> Result<(), ExecutorError> {
    if config.cpus.is_empty() {
        return Err(ExecutorError::NoCores);
    }
    let pinned: Option<&usize> = config.cpus.iter().flatten().next();
    pinned.map_or(Ok(()), |&cpu| Err(ExecutorError::NoSuchProcessor { cpu, allowed: Vec::new() }))
}

pub(crate) fn pin(_cpu: usize) -> io::Result<CpuSet> {
    Err(io::ErrorKind::Unsupported.into())
}
