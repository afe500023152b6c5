//! The record of users, roles, tokens, limits and quotas. Unlike the others it is read whole or not
//! at all: a list of revocations that is taken for empty would let their owners in.

use super::{FORMAT, MalformedRecord};
use bytes::Bytes;
use capnp::message::{Builder, Reader, ReaderOptions};
use capnp::serialize::{self, OwnedSegments};
use pinion_capnp::convert::DecodeError;
use pinion_capnp::convert::access::{read_table, write_table};
use pinion_capnp::generated::admin_capnp::access_table;
use pinion_security::Table;

/// Decodes the record; no bytes are an empty table.
pub fn decode_table(bytes: Option<&[u8]>) -> Result<Table, MalformedRecord> {
    let Some(bytes) = bytes else { return Ok(Table::default()) };
    read_table(message(bytes)?.get_root()?).map_err(|error| match error {
        DecodeError::Malformed(error) => error.into(),
        DecodeError::Refused(error) => MalformedRecord(error.to_string()),
    })
}

/// Encodes the record in the place of an earlier one, whose other fields stay.
pub fn encode_table(table: &Table, earlier: Option<&[u8]>) -> Result<Bytes, MalformedRecord> {
    let mut changed = Builder::new_default();
    if let Some(earlier) = earlier {
        changed.set_root(message(earlier)?.get_root::<access_table::Reader<'_>>()?)?;
    }
    write_table(changed.get_root()?, table);
    // A copy leaves out the space of the lists that were replaced.
    let mut compact = Builder::new_default();
    compact.set_root(changed.get_root_as_reader::<access_table::Reader<'_>>()?)?;
    let mut bytes = vec![FORMAT];
    serialize::write_message(&mut bytes, &compact)?;
    Ok(bytes.into())
}

fn message(bytes: &[u8]) -> Result<Reader<OwnedSegments>, MalformedRecord> {
    let Some((&FORMAT, rest)) = bytes.split_first() else {
        return Err(MalformedRecord("unknown format".to_owned()));
    };
    let options = *ReaderOptions::new().traversal_limit_in_words(Some(bytes.len()));
    Ok(serialize::read_message(rest, options)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_security::table::Change;
    use pinion_security::{Digest, Prefixes, Quota, UserLimit};
    use pinion_types::StoreId;
    use pinion_types::{ClusterTime, TimeBounds};
    use std::time::Duration;

    fn table() -> Table {
        let (hour, hash) = (Duration::from_hours(1), |text: &str| Digest::of(text.as_bytes()));
        let changes = [
            Change::SetRole(
                "shop".into(),
                Prefixes::new(vec![b"a/".into()], vec![b"b\xff".into()]),
            ),
            Change::SetUser("app".into(), ["shop".into(), "monitor".into()].into()),
            Change::AddToken { hash: hash("user"), user: Some("app".into()), valid_for: None },
            Change::AddToken { hash: hash("join"), user: None, valid_for: Some(hour) },
            Change::Revoke(hash("certificate")),
        ];
        let change = |table: Table, change| {
            table.changed(change, TimeBounds::exactly(ClusterTime::of_date(hour))).unwrap()
        };
        let mut table = changes.iter().fold(Table::default(), change);
        table.spend((hash("join"), hash("key")), StoreId(3), ClusterTime::of_date(hour)).unwrap();
        table
    }

    #[test]
    fn the_record_of_the_first_format_is_read() {
        let record = include_bytes!("access-1.record");
        assert_eq!(decode_table(Some(record)).unwrap(), table());
    }

    fn limited_table() -> Table {
        let changes = [
            Change::SetLimit("app".into(), UserLimit::new(Some(500), None, true)),
            Change::SetQuota("shop".into(), Quota::new(*b"b\xff", 1 << 40)),
        ];
        let change = |table: Table, change| table.changed(change, TimeBounds::default()).unwrap();
        changes.iter().fold(table(), change)
    }

    #[test]
    fn limits_are_added_to_an_earlier_record_and_removed_from_it() {
        let has_fields = |record: &[u8]| {
            let message = message(record).unwrap();
            let root: access_table::Reader<'_> = message.get_root().unwrap();
            root.has_limits() || root.has_quotas()
        };
        let plain = encode_table(&table(), Some(include_bytes!("access-1.record"))).unwrap();
        assert!(!has_fields(&plain));
        let limited = encode_table(&limited_table(), Some(&plain)).unwrap();
        assert_eq!(decode_table(Some(&limited)).unwrap(), limited_table());
        let lifted = encode_table(&table(), Some(&limited)).unwrap();
        assert_eq!(decode_table(Some(&lifted)).unwrap(), table());
    }

    #[test]
    fn a_record_reads_back_and_a_damaged_one_does_not_panic() {
        let record = encode_table(&limited_table(), None).unwrap();
        assert_eq!(encode_table(&limited_table(), Some(&record)).unwrap(), record);
        assert_eq!(decode_table(Some(&record)).unwrap(), limited_table());
        assert!((0..record.len()).all(|length| decode_table(Some(&record[..length])).is_err()));
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2000 {
            let mut damaged = record.to_vec();
            damaged[random.usize(..record.len())] = random.u8(..);
            drop(decode_table(Some(&damaged)));
        }
    }
}
