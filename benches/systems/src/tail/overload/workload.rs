//! The loads of the overload table.

use clap::ValueEnum;

/// The accounts of the transfers, and the keys of the puts.
pub(super) const KEYS: u64 = 20_000;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Workload {
    /// Transfers among 20,000 accounts in 16 regions
    Transfer,
    /// Transactions that lock and write one key
    Lock,
    /// Atomic writes that add to one counter
    Add,
    /// Raw puts of 100 bytes
    Put,
}

impl Workload {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Transfer => "transfer",
            Self::Lock => "lock",
            Self::Add => "add",
            Self::Put => "put",
        }
    }

    /// The store's share of a processor. A larger one gives steadier figures, but one process must
    /// still offer ten times the capacity.
    pub(super) fn quota_percent(self) -> u32 {
        match self {
            Self::Lock => 25,
            Self::Transfer | Self::Add => 10,
            Self::Put => 2,
        }
    }

    /// The numbers of callers with which the capacity is looked for.
    pub(super) fn callers(self) -> [u32; 3] {
        match self {
            Self::Lock => [1, 4, 32],
            Self::Transfer => [16, 64, 256],
            Self::Add => [64, 256, 1024],
            Self::Put => [1024, 2048, 4096],
        }
    }
}
