//! The call with which a backup tells its cluster that it is complete.

use super::schema::admin::record_backup_params;
use crate::convert::DecodeError;
use crate::interface::Call;
use crate::limits::RequestLimits;
use pinion_types::Timestamp;

/// Records that the backup of this timestamp is complete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordBackup(pub Timestamp);

impl Call for RecordBackup {
    type Params = record_backup_params::Owned;
    type Answer = ();

    fn write(&self, mut params: record_backup_params::Builder<'_>) {
        params.set_ts(self.0.0);
    }

    fn read(
        params: record_backup_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self(Timestamp(params.get_ts())))
    }
}
