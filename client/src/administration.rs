//! The arguments and answers of an administrator's calls.
//!
//! The calls are methods of [`Client`](crate::Client), under the headings that begin with
//! [Administration](crate::Client#administration-users-and-security). They are those that
//! `pinion cluster` makes. A program that only reads and writes keys needs none of this.
//!
//! ```
//! use pinion_client::administration::RegionInfo;
//!
//! # pinion_client_tests::example(async |client| {
//! let before: Vec<RegionInfo> = client.regions().await?;
//! client.split(&[b"user/5".to_vec()]).await?;
//! assert_eq!(client.regions().await?.len(), before.len() + 1);
//! # Ok(()) });
//! ```

pub use crate::admin::{RegionRemains, Remains, uncovered_ranges};
pub use pinion_capnp::admin::{
    BALANCE_OFF_FOR, CallTimes, ChangePeers, ChangeRules, ChangeSetting, CheckChange, ContendedKey,
    CoreLoad, DefectInfo, Drain, DrainStore, Explained, GcHolder, HotKey, LabelStore, Load,
    MaintenanceState, MergeRegions, MoveToCore, OperatorInfo, OracleState, Placement, ReplicaLoad,
    Rule, RuleCheck, RuleOptions, SPLIT_BY_LOAD, Scatter, SchedulerState, ScrubState,
    SecurityState, SettingState, SettingUnit, Share, Spread, StoreClock, StoreLoad, StorePlacement,
    TransferLeader, TxnCounts, UnmetRule,
};
pub use pinion_capnp::identity::Identity;
pub use pinion_capnp::txn::{ClockJump, ClockReport, GcBarrier, Holder, SafePointsReport};
pub use pinion_capnp::{PeerChange, PeerChangeKind, RegionInfo, StoreInfo, StoreRecord};
pub use pinion_types::key::Zone;
pub use pinion_types::{RegionId, StoreId};
