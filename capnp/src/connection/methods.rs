//! The numbers of the methods that neither a table of methods nor `RawMethod` declares.

use crate::generated::{pinion_capnp, raw_capnp};
use capnp::traits::HasTypeId;

/// The id of the interface `Pinion`.
pub const PINION: u64 = pinion_capnp::pinion::Client::TYPE_ID;
/// `Pinion.raw`.
pub const PINION_RAW: u16 = 0;
/// `Pinion.admin`.
pub const PINION_ADMIN: u16 = 1;
/// `Pinion.link`.
pub const PINION_LINK: u16 = 2;
/// `Pinion.txnKv`.
pub const PINION_TXN: u16 = 3;
/// `Pinion.limits`.
pub const PINION_LIMITS: u16 = 4;
/// `Pinion.txn`.
pub const PINION_HOST: u16 = 5;
/// `Pinion.watch`.
pub const PINION_WATCH: u16 = 6;
/// `Pinion.login`.
pub const PINION_LOGIN: u16 = 7;
/// `Pinion.identity`.
pub const PINION_IDENTITY: u16 = 8;
/// `Pinion.enroll`.
pub const PINION_ENROLL: u16 = 9;
/// `Pinion.boundAnswers`.
pub const PINION_BOUND_ANSWERS: u16 = 10;
/// `Pinion.describe`.
pub const PINION_DESCRIBE: u16 = 11;

/// The id of the interface `Raw`.
pub const RAW: u64 = raw_capnp::raw::Client::TYPE_ID;
/// `Raw.bulkLoad`.
pub const BULK_LOAD: u16 = 11;
/// `Raw.each`.
pub const RAW_EACH: u16 = 12;
/// `Raw.outcome`.
pub const RAW_OUTCOME: u16 = 13;

/// The id of the interface `BulkLoader`.
pub const LOADER: u64 = raw_capnp::bulk_loader::Client::TYPE_ID;
/// `BulkLoader.put`.
pub const LOADER_PUT: u16 = 0;
/// `BulkLoader.done`.
pub const LOADER_DONE: u16 = 1;
