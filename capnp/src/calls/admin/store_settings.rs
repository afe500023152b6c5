//! The calls that show a store's own settings, and let it read them again.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, text};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use schema::admin::{reload_params, store_settings_params};
use schema::store_settings_answer;

/// Asks for the settings that are in effect on a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AskStoreSettings;

/// Lets a store read its file of settings again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reload {
    /// The store only says what would change.
    pub dry_run: bool,
}

/// The answer to both calls: a JSON object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingsReport(pub String);

impl Call for AskStoreSettings {
    type Params = store_settings_params::Owned;
    type Answer = SettingsReport;

    fn write(&self, _: store_settings_params::Builder<'_>) {}

    fn read(_: store_settings_params::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

impl Call for Reload {
    type Params = reload_params::Owned;
    type Answer = SettingsReport;

    fn write(&self, mut params: reload_params::Builder<'_>) {
        params.set_dry_run(self.dry_run);
    }

    fn read(params: reload_params::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        Ok(Self { dry_run: params.get_dry_run() })
    }
}

impl Answer for SettingsReport {
    type Results = store_settings_answer::Owned;

    fn write(&self, mut results: store_settings_answer::Builder<'_>) {
        results.set_json(self.0.as_str());
    }

    fn write_refusal(refusal: &Refusal, results: store_settings_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: store_settings_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(match results.which()? {
            store_settings_answer::Json(json) => Ok(Self(text(json?))),
            store_settings_answer::Error(error) => Err(read_error(error?)?),
        })
    }
}
