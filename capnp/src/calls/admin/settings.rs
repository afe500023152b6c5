//! Calls with which an administrator changes the scheduler's settings and the labels of stores.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, check_length, list_length, text};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use capnp::struct_list;
use pinion_scheduler::settings::Unit;
use pinion_types::StoreId;
use std::collections::BTreeMap;

/// Settings of an answer, and labels of a store, at most.
const ENTRIES_MAX: u32 = 64;
/// Bytes of a name or a value at most.
const TEXT_BYTES_MAX: usize = 256;

/// Changes a setting of the scheduler, or only asks for all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeSetting {
    /// The setting; empty for none.
    pub name: String,
    /// Its new value; `None` for its default.
    pub value: Option<u64>,
}

impl Call for ChangeSetting {
    type Params = schema::settings_request::Owned;
    type Answer = Vec<SettingState>;

    fn write(&self, mut params: schema::settings_request::Builder<'_>) {
        params.set_name(self.name.as_str());
        params.set_value(self.value.unwrap_or_default());
        params.set_reset(self.value.is_none());
    }

    fn read(
        params: schema::settings_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let value = (!params.get_reset()).then(|| params.get_value());
        Ok(Self { name: text(params.get_name()?), value })
    }

    fn words(&self) -> usize {
        self.name.len() / 8 + 1
    }
}

/// A setting of the scheduler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingState {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: u64,
    /// What the value is unless it is changed.
    pub default: u64,
    /// How the value is meant.
    pub unit: Unit,
    /// What it does, in one line.
    pub about: String,
}

impl Answer for Vec<SettingState> {
    type Results = schema::settings_answer::Owned;

    fn write(&self, results: schema::settings_answer::Builder<'_>) {
        let mut list = results.init_settings(list_length(self.len()));
        for (index, setting) in (0..).zip(self) {
            let mut there = list.reborrow().get(index);
            there.set_name(setting.name.as_str());
            there.set_value(setting.value);
            there.set_default(setting.default);
            there.set_about(setting.about.as_str());
            there.set_unit(match setting.unit {
                Unit::Seconds => schema::setting::Unit::Seconds,
                Unit::Milliseconds => schema::setting::Unit::Milliseconds,
                Unit::Percent => schema::setting::Unit::Percent,
                Unit::Switch => schema::setting::Unit::Switch,
            });
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::settings_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::settings_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let settings = match results.which()? {
            schema::settings_answer::Settings(settings) => settings?,
            schema::settings_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        check_length("the number of settings", settings.len(), ENTRIES_MAX)?;
        let setting = |there: schema::setting::Reader<'_>| {
            Ok::<_, DecodeError>(SettingState {
                name: text(there.get_name()?),
                value: there.get_value(),
                default: there.get_default(),
                unit: match there.get_unit()? {
                    schema::setting::Unit::Seconds => Unit::Seconds,
                    schema::setting::Unit::Milliseconds => Unit::Milliseconds,
                    schema::setting::Unit::Percent => Unit::Percent,
                    schema::setting::Unit::Switch => Unit::Switch,
                },
                about: text(there.get_about()?),
            })
        };
        Ok(Ok(settings.iter().map(setting).collect::<Result<_, _>>()?))
    }

    fn words(&self) -> usize {
        32 * self.len()
    }
}

/// Says where a store stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelStore {
    /// The store.
    pub store: StoreId,
    /// Failure domains by their kind, such as `zone` and `a`, instead of all that the store had.
    pub labels: BTreeMap<String, String>,
}

impl Call for LabelStore {
    type Params = schema::label_request::Owned;
    type Answer = ();

    fn write(&self, mut params: schema::label_request::Builder<'_>) {
        params.set_store_id(self.store.0);
        write_labels(params.init_labels(list_length(self.labels.len())), &self.labels);
    }

    fn read(
        params: schema::label_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let labels = read_labels(params.get_labels()?)?;
        let is_sound = |text: &String| !text.is_empty() && text.len() <= TEXT_BYTES_MAX;
        if !labels.iter().all(|(name, value)| is_sound(name) && is_sound(value)) {
            let text = format!("a label has a name and a value of 1 to {TEXT_BYTES_MAX} bytes");
            return Err(Refusal::invalid(text).into());
        }
        Ok(Self { store: StoreId(params.get_store_id()), labels })
    }

    fn words(&self) -> usize {
        self.labels.iter().map(|(name, value)| (name.len() + value.len()) / 8 + 4).sum()
    }
}

pub(super) fn write_labels(
    mut list: struct_list::Builder<'_, schema::label::Owned>,
    labels: &BTreeMap<String, String>,
) {
    for (index, (name, value)) in (0..).zip(labels) {
        let mut label = list.reborrow().get(index);
        label.set_name(name.as_str());
        label.set_value(value.as_str());
    }
}

pub(super) fn read_labels(
    list: struct_list::Reader<'_, schema::label::Owned>,
) -> Result<BTreeMap<String, String>, DecodeError> {
    check_length("the number of labels", list.len(), ENTRIES_MAX)?;
    let label = |label: schema::label::Reader<'_>| {
        Ok::<_, DecodeError>((text(label.get_name()?), text(label.get_value()?)))
    };
    list.iter().map(label).collect()
}
