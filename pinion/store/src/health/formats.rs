//! The stored formats that a cluster has adopted, and the release that it can go back to.

use pinion_console::text;
use serde_json::{Value, json};

/// Earlier releases, the oldest first, each with all formats that it reads.
const RELEASES: [(&str, &[&str]); 2] =
    [("0.2.0", &[]), ("0.3.0", &["value_frames", "zstd", "value_records", "archive_checksums"])];

/// The names of the formats. `None` if no store says them, as before version 0.4.0.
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

    /// The oldest of [`RELEASES`] that reads all formats.
    fn can_go_back_to(&self) -> Option<&'static str> {
        let adopted = self.0.as_ref()?;
        let reads_all = |known: &[&str]| adopted.iter().all(|name| known.contains(&name.as_str()));
        RELEASES.iter().find(|(_, known)| reads_all(known)).map(|(release, _)| *release)
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let Some(adopted) = &self.0 else {
            return vec!["formats  unknown: stores before release 0.4.0 do not say".to_owned()];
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
        assert_eq!(of(&[""]).json(), json!({ "adopted": [], "can_go_back_to": "0.2.0" }));
        let one = json!({ "adopted": ["zstd"], "can_go_back_to": "0.3.0" });
        assert_eq!(of(&["", "zstd", "zstd"]).json(), one);
        let later = of(&["zstd", "zstd,later"]).lines();
        assert!(later[0].ends_with("zstd, later") && later[1].contains("cannot go back"));
    }
}
