//! Reservations, and the call that commits a transaction with one, as messages.

use super::read_some_keys;
use crate::RequestLimits;
use crate::calls::txn::Header;
use crate::calls::txn::computed::write_edits;
use crate::calls::txn::lease::write_leased;
use crate::calls::txn::parts::{write_keys, write_mutations};
use crate::calls::txn::server_txn::{Begin, Reservation, ReservedCommit, Single, Step};
use crate::convert::{DecodeError, list_length};
use crate::generated::txn_capnp::reserved_commit_request::{Builder, Reader};
use std::time::Duration;

impl Reservation {
    /// Bytes of another length give a reservation that no store has issued.
    pub(super) fn read(bytes: &[u8]) -> Self {
        match bytes.as_chunks::<8>() {
            (&[a, b, c, d], []) => Self([a, b, c, d].map(u64::from_le_bytes)),
            _ => Self::default(),
        }
    }

    pub(super) fn to_bytes(self) -> [u8; 32] {
        std::array::from_fn(|offset| self.0[offset / 8].to_le_bytes()[offset % 8])
    }
}

impl ReservedCommit {
    /// The call, and how long its caller waits.
    pub(super) fn read(
        params: Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<(Single, Option<Duration>), DecodeError> {
        let header = Header::read(params.get_header()?)?;
        let commit = Self {
            options: Begin {
                is_strict: params.get_strict(),
                is_serializable: params.get_serializable(),
                reservation: Some(Reservation::read(params.get_reservation()?)),
                ..Begin::default()
            },
            read_keys: read_some_keys(params.get_read_keys()?, limits)?,
            write: Step::read_write(params.get_mutations()?, limits)?,
            observed_ts: header.observed_ts,
        };
        Ok((Single::Commit(Box::new(commit)), header.timeout))
    }

    pub(super) fn write(&self, header: Header, mut params: Builder<'_>) {
        Header { observed_ts: self.observed_ts, ..header }.write(params.reborrow().init_header());
        params.set_strict(self.options.is_strict);
        params.set_serializable(self.options.is_serializable);
        params.set_reservation(&self.options.reservation.unwrap_or_default().to_bytes());
        let keys = params.reborrow().init_read_keys(list_length(self.read_keys.len()));
        write_keys(keys, &self.read_keys);
        match &self.write {
            Step::Write(all) => write_mutations(params.init_mutations(list_length(all.len())), all),
            Step::Edit(all) => write_edits(params.init_mutations(list_length(all.len())), all),
            Step::EditLeased(all, _) => {
                write_leased(params.init_mutations(list_length(all.len())), all);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::txn_capnp::begin_request;

    #[test]
    fn an_empty_reservation_is_none_and_one_of_another_length_is_not() {
        let valid = Reservation([1, 2, 3, 4]);
        for (bytes, expected) in [
            (&[][..], None),
            (&valid.to_bytes(), Some(valid)),
            (&valid.to_bytes()[1..], Some(Reservation::default())),
        ] {
            let mut message = capnp::message::Builder::new_default();
            message.init_root::<begin_request::Builder<'_>>().set_reservation(bytes);
            let begin = Begin::read(message.get_root_as_reader().unwrap()).unwrap();
            assert_eq!(begin.reservation, expected);
        }
    }
}
