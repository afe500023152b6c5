//! How many cores and how much memory a store takes, unless it is told.

use super::{CORES_MAX, Config, Cpus, Io, MEMORY_PER_CORE_MIN, processors};
use pinion_console::size::Size;
use pinion_runtime::resources;
use rustix::process::{Resource, getrlimit};

/// A store takes one part in so many of the memory, unless it is told otherwise: the system's page
/// cache and other programs need some too.
const MEMORY_PARTS: u64 = 4;
/// The descriptors of an idle core: its listener, two segments of its log, and its I/O backend's.
const URING_CORE_FILES: u64 = 3 + 6;
const PORTABLE_CORE_FILES: u64 = 3 + 4;

/// What the machine allows this process.
#[derive(Clone, Copy)]
struct Resources {
    processors: u64,
    memory_bytes: u64,
    open_files: u64,
}

impl Config {
    /// The cores that the store has: as many as the setting says, or as fit the machine.
    pub fn core_count(&self) -> usize {
        if self.cores == 0 { self.default_cores().0 } else { self.cores }
    }

    /// How many cores fit this machine, and what allows no more.
    pub(crate) fn default_cores(&self) -> (usize, &'static str) {
        self.cores_within(Resources {
            processors: processors() as u64,
            memory_bytes: resources::memory_bytes(),
            open_files: getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX),
        })
    }

    fn cores_within(&self, machine: Resources) -> (usize, &'static str) {
        let stores = self.stores_in_process;
        let (memory_bytes, whose) = match self.memory {
            Size(0) => (machine.memory_bytes / stores, "the machine's memory"),
            Size(set) => (set, "the setting memory"),
        };
        let listed = if let Cpus::List(list) = &self.cpus { list.len() } else { usize::MAX };
        let bounds = [
            (machine.processors / stores, "the number of processors"),
            (CORES_MAX as u64, "the program"),
            (listed as u64, "the setting cpus"),
            (memory_bytes / MEMORY_PER_CORE_MIN.0, whose),
            // The other half is for tables and connections.
            (machine.open_files / 2 / stores / core_files(self.io), "the limit on open files"),
        ];
        let (cores, why) = bounds.into_iter().min_by_key(|bound| bound.0).unwrap_or(bounds[0]);
        (usize::try_from(cores).unwrap_or(CORES_MAX).max(1), why)
    }

    /// Bytes of memory of the store: what `memory` says, or its default on this machine.
    pub(crate) fn memory_bytes(&self) -> Size {
        if self.memory != Size(0) {
            return self.memory;
        }
        Size(resources::memory_bytes() / MEMORY_PARTS / self.stores_in_process)
            .max(self.memory_min())
    }

    /// The least memory for so many cores.
    pub(crate) fn memory_min(&self) -> Size {
        Size(MEMORY_PER_CORE_MIN.0.saturating_mul(self.core_count() as u64))
    }

    /// The descriptors that all cores of the process hold without any table or connection.
    pub(crate) fn files_of_cores(&self, io: Io) -> u64 {
        core_files(io) * self.core_count() as u64 * self.stores_in_process
    }
}

/// `auto` takes portable I/O where descriptors are short.
fn core_files(io: Io) -> u64 {
    if io == Io::Uring { URING_CORE_FILES } else { PORTABLE_CORE_FILES }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scarcest_resource_decides_the_number_of_cores() {
        let large = Resources { processors: 384, memory_bytes: 1 << 40, open_files: 4096 };
        let cores = |machine| Config::default().cores_within(machine).0;
        assert_eq!(cores(large), 256);
        assert_eq!(cores(Resources { processors: 24, ..large }), 24);
        assert_eq!(cores(Resources { memory_bytes: 512 << 20, ..large }), 8);
        assert_eq!(cores(Resources { memory_bytes: 1, ..large }), 1);
        assert_eq!(cores(Resources { open_files: 1024, ..large }), 73);

        let cores = |config: Config| config.cores_within(large).0;
        assert_eq!(cores(Config { memory: Size(1 << 30), ..Config::default() }), 16);
        assert_eq!(cores(Config { cpus: Cpus::List(vec![4, 5]), ..Config::default() }), 2);
        assert_eq!(cores(Config { io: Io::Uring, ..Config::default() }), 227);
        assert_eq!(cores(Config { stores_in_process: 3, ..Config::default() }), 97);
    }
}
