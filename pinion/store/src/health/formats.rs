//! The stored formats that a cluster has adopted, and the release that it can go back to.

use pinion_console::text;
use serde_json::{Value, json};

/// The last release, and the formats that it reads.
const LAST_RELEASE: &str = "0.6.0";
const READ_BY_LAST_RELEASE: [&str; 7] = [
    "value_frames",
    "zstd",
    "value_records",
    "archive_checksums",
    "limits",
    "large_leases",
    "backup_role",
];

/// The names of the formats. `None` if no store has answered.
pub struct Formats(Option<Vec<String>>);

impl Formats {
    /// Takes each store's list. One store may hear of a format before the others.
    pub(super) fn of<'a>(lists: impl Iterator<Item = &'a str>) -> Self {
        let mut adopted = None;
        for list in lists {
            let names: &mut Vec<String> = adopted.get_or_insert_default();
            for name in list.split_terminator(',') {
                if !names.iter().any(|known| known == name) {
                    names.push(name.to_owned());
                }
            }
        }
        Self(adopted)
    }

    /// The last release, unless a later one has adopted a format that it lacks.
    fn can_go_back_to(&self) -> Option<&'static str> {
        let adopted = self.0.as_ref()?;
        let is_read = |name: &String| READ_BY_LAST_RELEASE.contains(&name.as_str());
        adopted.iter().all(is_read).then_some(LAST_RELEASE)
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let Some(adopted) = &self.0 else {
            return vec!["formats  unknown: no store has answered".to_owned()];
        };
        let names = if adopted.is_empty() { "none adopted" } else { &adopted.join(", ") };
        let way_back = match self.can_go_back_to() {
            Some(release) => format!("the cluster can go back to release {release}"),
            None => "the cluster cannot go back to an earlier release".to_owned(),
        };
        vec![format!("formats  {}", text::name(names)), format!("         {way_back}")]
    }

    pub fn json(&self) -> Value {
        json!({ "adopted": self.0, "can_go_back_to": self.can_go_back_to() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_format_of_any_store_decides_the_way_back() {
        let of = |lists: &[&str]| Formats::of(lists.iter().copied());
        assert_eq!(of(&[]).json(), json!({ "adopted": null, "can_go_back_to": null }));
        assert_eq!(of(&[""]).json(), json!({ "adopted": [], "can_go_back_to": "0.6.0" }));
        let one = json!({ "adopted": ["zstd"], "can_go_back_to": "0.6.0" });
        assert_eq!(of(&["", "zstd", "zstd"]).json(), one);
        let later = of(&["zstd", "zstd,later"]).lines();
        assert!(later[0].ends_with("zstd, later") && later[1].contains("cannot go back"));
    }
}
