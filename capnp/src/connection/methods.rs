//! The numbers of the methods that neither an `interface!` nor `RawMethod` declares.

use crate::generated::{pinion_capnp, raw_capnp};
use capnp::traits::HasTypeId;

pub(crate) const PINION: u64 = pinion_capnp::pinion::Client::TYPE_ID;
pub(crate) const PINION_RAW: u16 = 0;
pub(crate) const PINION_ADMIN: u16 = 1;
pub(crate) const PINION_LINK: u16 = 2;
pub(crate) const PINION_TXN: u16 = 3;
pub(crate) const PINION_LIMITS: u16 = 4;
pub(crate) const PINION_HOST: u16 = 5;
pub(crate) const PINION_WATCH: u16 = 6;
pub(crate) const PINION_LOGIN: u16 = 7;
pub(crate) const PINION_IDENTITY: u16 = 8;
pub(crate) const PINION_ENROLL: u16 = 9;
pub(crate) const PINION_BOUND_ANSWERS: u16 = 10;
pub(crate) const PINION_DESCRIBE: u16 = 11;

pub(crate) const RAW: u64 = raw_capnp::raw::Client::TYPE_ID;
pub(crate) const BULK_LOAD: u16 = 11;
pub(crate) const RAW_EACH: u16 = 12;
pub(crate) const RAW_OUTCOME: u16 = 13;

pub(crate) const LOADER: u64 = raw_capnp::bulk_loader::Client::TYPE_ID;
pub(crate) const LOADER_PUT: u16 = 0;
pub(crate) const LOADER_DONE: u16 = 1;
