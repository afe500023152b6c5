//! Rows of the course (its projects 2B, 2C and 3B) that are clients and faults at random: what
//! each is about. The simulator plays them over many seeds.

/// What a row is about.
#[expect(clippy::struct_excessive_bools, reason = "each is a kind of trouble of its own")]
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// How many clients there are, each with one call at a time.
    pub clients: u32,
    /// The network loses packets, or delays and cuts connections.
    pub lossy: bool,
    /// Stores are killed and start again.
    pub restarts: bool,
    /// The network is parted.
    pub parted: bool,
    /// Regions get other members and leaders.
    pub changes: bool,
    /// Regions are split.
    pub splits: bool,
    /// Logs are so short that who was away for a moment needs a snapshot.
    pub snapshots: bool,
}

/// Clients, and nothing else.
pub const PLAIN: Row = Row {
    clients: 5,
    lossy: false,
    restarts: false,
    parted: false,
    changes: false,
    splits: false,
    snapshots: false,
};

impl Row {
    /// The same with another number of clients.
    #[must_use]
    pub const fn clients(self, clients: u32) -> Self {
        Self { clients, ..self }
    }

    /// The same with [`lossy`](Self::lossy).
    #[must_use]
    pub const fn lossy(self) -> Self {
        Self { lossy: true, ..self }
    }

    /// The same with [`restarts`](Self::restarts).
    #[must_use]
    pub const fn restarts(self) -> Self {
        Self { restarts: true, ..self }
    }

    /// The same with [`parted`](Self::parted).
    #[must_use]
    pub const fn parted(self) -> Self {
        Self { parted: true, ..self }
    }

    /// The same with [`changes`](Self::changes).
    #[must_use]
    pub const fn changes(self) -> Self {
        Self { changes: true, ..self }
    }

    /// The same with [`splits`](Self::splits).
    #[must_use]
    pub const fn splits(self) -> Self {
        Self { splits: true, ..self }
    }

    /// The same with [`snapshots`](Self::snapshots).
    #[must_use]
    pub const fn snapshots(self) -> Self {
        Self { snapshots: true, ..self }
    }
}

/// Calls the caller's macro with each row, as `name: row`. The names are the course's, so that its
/// table can be ticked off by listing the tests.
#[macro_export]
macro_rules! course_rows {
    ($one:ident) => {
        $one! { test_basic_2b: $crate::course::PLAIN.clients(1) }
        $one! { test_concurrent_2b: $crate::course::PLAIN }
        $one! { test_unreliable_2b: $crate::course::PLAIN.lossy() }
        $one! { test_many_partitions_one_client_2b: $crate::course::PLAIN.clients(1).parted() }
        $one! { test_many_partitions_many_clients_2b: $crate::course::PLAIN.parted() }
        $one! { test_persist_one_client_2b: $crate::course::PLAIN.clients(1).restarts() }
        $one! { test_persist_concurrent_2b: $crate::course::PLAIN.restarts() }
        $one! { test_persist_concurrent_unreliable_2b: $crate::course::PLAIN.restarts().lossy() }
        $one! { test_persist_partition_2b: $crate::course::PLAIN.restarts().parted() }
        $one! {
            test_persist_partition_unreliable_2b:
                $crate::course::PLAIN.restarts().parted().lossy()
        }
        $one! {
            test_snapshot_recover_2c:
                $crate::course::PLAIN.clients(1).restarts().snapshots()
        }
        $one! {
            test_snapshot_recover_many_clients_2c:
                $crate::course::PLAIN.clients(20).restarts().snapshots()
        }
        $one! { test_snapshot_unreliable_2c: $crate::course::PLAIN.lossy().snapshots() }
        $one! {
            test_snapshot_unreliable_recover_2c:
                $crate::course::PLAIN.lossy().restarts().snapshots()
        }
        $one! {
            test_snapshot_unreliable_recover_concurrent_partition_2c:
                $crate::course::PLAIN.lossy().restarts().parted().snapshots()
        }
        $one! {
            test_conf_change_recover_3b:
                $crate::course::PLAIN.clients(1).changes().restarts()
        }
        $one! {
            test_conf_change_recover_many_clients_3b:
                $crate::course::PLAIN.clients(20).changes().restarts()
        }
        $one! { test_conf_change_unreliable_3b: $crate::course::PLAIN.changes().lossy() }
        $one! {
            test_conf_change_unreliable_recover_3b:
                $crate::course::PLAIN.changes().lossy().restarts()
        }
        $one! {
            test_conf_change_snapshot_unreliable_recover_3b:
                $crate::course::PLAIN.changes().lossy().restarts().snapshots()
        }
        $one! {
            test_conf_change_snapshot_unreliable_recover_concurrent_partition_3b:
                $crate::course::PLAIN.changes().lossy().restarts().parted().snapshots()
        }
        $one! { test_split_recover_3b: $crate::course::PLAIN.clients(1).splits().restarts() }
        $one! {
            test_split_recover_many_clients_3b:
                $crate::course::PLAIN.clients(20).splits().restarts()
        }
        $one! { test_split_unreliable_3b: $crate::course::PLAIN.splits().lossy() }
        $one! {
            test_split_unreliable_recover_3b:
                $crate::course::PLAIN.splits().lossy().restarts()
        }
        $one! {
            test_split_conf_change_snapshot_unreliable_recover_3b:
                $crate::course::PLAIN.splits().changes().lossy().restarts().snapshots()
        }
        $one! {
            test_split_conf_change_snapshot_unreliable_recover_concurrent_partition_3b:
                $crate::course::PLAIN.splits().changes().lossy().restarts().parted().snapshots()
        }
    };
}
