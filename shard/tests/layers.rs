//! The folders of this crate are layers. `Shard` has methods in all of them, so the compiler would
//! allow a call from a lower folder to a higher one. These tests read the source and refuse it.

#![expect(clippy::disallowed_methods, reason = "the tests read source files")]

use std::path::Path;

const LAYERS: [&str; 14] = [
    "records",
    "replica",
    "transport",
    "repair/state",
    "coordinator",
    "core",
    "cluster",
    "region_changes",
    "driver",
    "agent",
    "repair",
    "frontend",
    "monitor",
    "lifecycle",
];
/// The folders that own the state of a role (decision 0080).
const OWNERS: [&str; 3] = ["transport", "repair/state", "coordinator"];

/// The code in a file or folder, without comments.
fn code(path: &Path) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(path);
    if let Ok(entries) = std::fs::read_dir(&path) {
        return entries.map(|entry| code(&entry.expect("an entry").path())).collect();
    }
    let text = std::fs::read_to_string(path).expect("a source file");
    text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with("//")).collect()
}

/// The lines of all top-level blocks that begin with `head`.
fn blocks<'a>(code: &'a str, head: &'a str) -> impl Iterator<Item = &'a str> {
    code.split(head).skip(1).flat_map(|rest| rest.lines().take_while(|line| *line != "}"))
}

fn shard_methods(code: &str) -> Vec<&str> {
    let heads = blocks(code, "\nimpl Shard {\n").filter(|line| line.starts_with("    pub"));
    heads.filter_map(|line| line.split_once("fn ")?.1.split(['(', '<']).next()).collect()
}

#[test]
fn no_folder_imports_or_calls_a_higher_one() {
    let codes = LAYERS.map(|layer| code(Path::new(layer)).replace("repair::state", "repair/state"));
    assert!(shard_methods(&code(Path::new("core"))).contains(&"enqueue"));
    let mut upward = Vec::new();
    for (low, code) in codes.iter().enumerate() {
        let all: String = code.split_whitespace().collect();
        let in_shard: String = blocks(code, " Shard {\n").flat_map(str::split_whitespace).collect();
        for high in low + 1..LAYERS.len() {
            if all.contains(&format!("crate::{}::", LAYERS[high])) {
                upward.push(format!("{} imports {}", LAYERS[low], LAYERS[high]));
            }
            for method in shard_methods(&codes[high]) {
                let calls = |code: &str, on: &str| {
                    [".", ".clone()."].iter().any(|by| code.contains(&format!("{on}{by}{method}(")))
                };
                if calls(&all, "shard") || calls(&in_shard, "self") {
                    upward.push(format!("{} calls {method} of {}", LAYERS[low], LAYERS[high]));
                }
            }
        }
    }
    assert!(upward.is_empty(), "{upward:#?}");
}

#[test]
fn owners_of_state_do_not_name_the_shard() {
    for owner in OWNERS {
        let code = code(Path::new(owner));
        let mut words = code.split(|it: char| !it.is_alphanumeric());
        assert_eq!(words.find(|word| ["Shard", "shard", "Inner"].contains(word)), None, "{owner}");
    }
}

#[test]
fn owners_of_state_have_private_fields() {
    for owner in OWNERS {
        let code = code(Path::new(owner));
        let is_field = |rest: &&str| rest.split(' ').next().is_some_and(|it| it.ends_with(':'));
        // In a folder's mod.rs, `pub(super)` also reaches outside of the folder.
        let root = self::code(&Path::new(owner).join("mod.rs"));
        for (code, visibility) in [(&code, "pub "), (&code, "pub(crate) "), (&root, "pub(super) ")]
        {
            let open = code.split(visibility).skip(1).find(is_field);
            assert_eq!(open.and_then(|rest| rest.lines().next()), None, "{owner}");
            assert!(!code.contains(&format!("({visibility}")), "{owner} has an open tuple struct");
        }
    }
}
