//! The client's new public functions.

use super::super::uses::{resolves, resolves_on_any_thread, returns, some};
use bytes::Bytes;
use pinion_client::{
    Blocking, BlockingTransaction, Client, ClientError, Cluster, Error, Lease, LeaseError, LeaseId,
    LeaseInfo, Lock, LockOptions, MaintenanceState, Refusal, SendTransaction, StoreId, Timestamp,
    Transaction, TxnRange,
};
use std::time::Duration;

type Result<T, E = Error> = std::result::Result<T, E>;

functions! { returns, Blocking {
    grant_lease(&Blocking, Duration) -> Result<LeaseId>;
    keep_alive(&Blocking, &[LeaseId]) -> Result<Vec<Result<LeaseInfo, LeaseError>>>;
    revoke_lease(&Blocking, LeaseId) -> Result<()>;
    describe_lease(&Blocking, LeaseId) -> Result<LeaseInfo>;
    leases(&Blocking) -> Result<Vec<LeaseInfo>>;
    hold_lease(&Blocking, Duration) -> Result<Lease>;
    lock(&Blocking, &[u8], LockOptions) -> Result<Lock>;
    commit_outcome(&Blocking, Timestamp, &[u8]) -> Result<Option<Timestamp>>;
    maintenance(&Blocking, StoreId) -> Result<MaintenanceState>;
    scrub(&Blocking, StoreId) -> Result<()>;
}}

functions! { resolves_on_any_thread, Client {
    grant_lease(&Client, Duration) -> Result<LeaseId>;
    keep_alive(&Client, &[LeaseId]) -> Result<Vec<Result<LeaseInfo, LeaseError>>>;
    revoke_lease(&Client, LeaseId) -> Result<()>;
    describe_lease(&Client, LeaseId) -> Result<LeaseInfo>;
    leases(&Client) -> Result<Vec<LeaseInfo>>;
    hold_lease(&Client, Duration) -> Result<Lease>;
    lock(&Client, &[u8], LockOptions) -> Result<Lock>;
    commit_outcome(&Client, Timestamp, &[u8]) -> Result<Option<Timestamp>>;
    maintenance(&Client, StoreId) -> Result<MaintenanceState>;
    scrub(&Client, StoreId) -> Result<()>;
}}

functions! { resolves, Cluster {
    grant_lease(&Cluster, Duration) -> Result<LeaseId>;
    keep_alive(&Cluster, &[LeaseId]) -> Result<Vec<Result<LeaseInfo, LeaseError>>>;
    revoke_lease(&Cluster, LeaseId) -> Result<()>;
    describe_lease(&Cluster, LeaseId) -> Result<LeaseInfo>;
    leases(&Cluster) -> Result<Vec<LeaseInfo>>;
    hold_lease(&Cluster, Duration) -> Result<Lease>;
    lock(&Cluster, &[u8], LockOptions) -> Result<Lock>;
    commit_outcome(&Cluster, Timestamp, &[u8]) -> Result<Option<Timestamp>>;
    maintenance(&Cluster, StoreId) -> Result<MaintenanceState>;
    scrub(&Cluster, StoreId) -> Result<()>;
}}

functions! { returns, BlockingTransaction {
    lock_free(&BlockingTransaction, &TxnRange) -> Result<Vec<(Vec<u8>, Bytes)>>;
    put_leased(&BlockingTransaction, &[u8], &[u8], LeaseId) -> Result<()>;
    demand_lease(&BlockingTransaction, LeaseId) -> ();
}}

functions! { returns, SendTransaction {
    demand_lease(&SendTransaction, LeaseId) -> ();
}}

functions! { resolves_on_any_thread, SendTransaction {
    lock_free(&SendTransaction, &TxnRange) -> Result<Vec<(Vec<u8>, Bytes)>>;
    put_leased(&SendTransaction, &[u8], &[u8], LeaseId) -> Result<()>;
}}

functions! { returns, Transaction {
    put_leased(&Transaction, &[u8], &[u8], LeaseId) -> Result<()>;
    demand_lease(&Transaction, LeaseId) -> ();
}}

functions! { resolves, Transaction {
    lock_free(&Transaction, &TxnRange) -> Result<Vec<(Vec<u8>, Bytes)>>;
}}

functions! { returns, Lease {
    id(&Lease) -> LeaseId;
    is_lost(&Lease) -> bool;
    revoke_blocking(Lease) -> Result<()>;
}}

functions! { resolves_on_any_thread, Lease {
    lost(&Lease) -> ();
    revoke(Lease) -> Result<()>;
}}

functions! { returns, LeaseError {
    id(LeaseError) -> LeaseId;
}}

functions! { returns, Lock {
    fence(&Lock) -> u64;
    lease(&Lock) -> &Lease;
    release_blocking(Lock) -> Result<()>;
}}

functions! { resolves_on_any_thread, Lock {
    release(Lock) -> Result<()>;
}}

functions! { returns, LockOptions {
    ttl(LockOptions, Duration) -> LockOptions;
    wait(LockOptions, Duration) -> LockOptions;
    value(LockOptions, &[u8]) -> LockOptions;
}}

functions! { returns, ClientError {
    may_be_done(&ClientError) -> bool;
}}

functions! { returns, Refusal {
    may_be_done(&Refusal) -> bool;
}}
