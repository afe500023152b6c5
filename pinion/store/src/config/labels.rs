//! The labels of a store, as `--labels` takes them.

use super::spelling;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::str::FromStr;

/// The bounds of the call `Admin.labelStore`.
const LABELS_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 256;

/// `NAME=VALUE`, with commas in between.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "toml::Value", into = "String")]
pub struct Labels(pub(crate) BTreeMap<String, String>);

impl Labels {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromStr for Labels {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut labels = BTreeMap::new();
        for label in text.split(',').filter(|label| !label.trim().is_empty()) {
            let (name, value) = label.split_once('=').unwrap_or_default();
            let (name, value) = (name.trim(), value.trim());
            let fits = |text: &str| (1..=TEXT_BYTES_MAX).contains(&text.len());
            if !fits(name) || !fits(value) || value.contains('=') {
                return Err(format!(
                    "{label:?} is not NAME=VALUE, each of 1 to {TEXT_BYTES_MAX} bytes \
                     (zone=a,rack=7)"
                ));
            }
            if labels.insert(name.to_owned(), value.to_owned()).is_some() {
                return Err(format!("the label {name:?} is given twice"));
            }
        }
        if labels.len() > LABELS_MAX {
            return Err(format!("a store has {LABELS_MAX} labels at most"));
        }
        Ok(Self(labels))
    }
}

impl TryFrom<toml::Value> for Labels {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        let toml::Value::Table(table) = value else { return spelling::list(value)?.parse() };
        let mut labels = Vec::new();
        for (name, value) in table {
            let label = format!("{name}={}", spelling::item(value)?);
            if label.contains(',') {
                return Err(format!("the label {label:?} has a comma"));
            }
            labels.push(label);
        }
        labels.join(",").parse()
    }
}

impl From<Labels> for String {
    fn from(labels: Labels) -> Self {
        let labels = labels.0.iter().map(|(name, value)| format!("{name}={value}"));
        labels.collect::<Vec<_>>().join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_label_has_one_name_and_one_value() {
        assert_eq!(String::from("zone = a, rack=07,".parse::<Labels>().unwrap()), "rack=07,zone=a");
        for wrong in ["zone", "zone=", "=a", "zone=a,zone=b", "zone=a rack=7"] {
            assert!(wrong.parse::<Labels>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn any_text_is_refused_or_reads_back() {
        for seed in 0..2000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let pieces = ["a", "é=1", "b=2", "=", ",", " "];
            let text: String = (0..seed % 8).filter_map(|_| random.choice(pieces)).collect();
            if let Ok(labels) = text.parse::<Labels>() {
                assert_eq!(String::from(labels.clone()).parse(), Ok(labels), "seed {seed}");
            }
        }
    }
}
