//! The records of leases, which transactions write, validate and hide from their scans.
//!
//! The folder `lease` builds on this: it keeps leases alive, ends them, and takes locks with them.

mod capacity;
mod commit;
mod keeper;
mod listing;
mod members;
mod records;

pub(super) use capacity::Capacity;
pub(crate) use capacity::parse_count;
pub(super) use commit::{NamedLeases, of_record_form};
pub(crate) use keeper::check_count;
pub(crate) use members::{LOOKUPS_MAX, Member, MemberPage, Source, key_of};
pub(crate) use records::RecordVisibility;
