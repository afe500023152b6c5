//! The folders of this crate are layers, and each owns its state. The compiler keeps private fields
//! private, but would allow an import from a higher folder or an open cell. These tests read the
//! source and refuse both.

#![expect(clippy::disallowed_methods, reason = "the tests read source files")]

use std::path::{Path, PathBuf};

/// The folders from the lowest to the highest, each with the type that owns its state.
const LAYERS: [(&str, Option<&str>); 24] = [
    ("records", None),
    ("replica", Some("Peer")),
    ("transport", Some("Transport")),
    ("repair/state", Some("Repair")),
    ("coordinator", Some("Coordinator")),
    ("core", Some("Core")),
    ("reads", Some("Reads")),
    ("proposals", Some("Proposer")),
    ("cluster", Some("ClusterState")),
    ("region_changes", Some("RegionChanges")),
    ("driver", Some("Driver")),
    ("agent", Some("ClusterAgent")),
    ("repair", Some("Repairer")),
    ("frontend/calls", Some("Calls")),
    ("frontend/raw", Some("RawCalls")),
    ("frontend/txn", Some("Transactions")),
    ("frontend/watch", Some("Watches")),
    ("frontend/usage", Some("Estimator")),
    ("frontend/gateway", Some("Gateway")),
    ("frontend/services", Some("CoreServices")),
    ("frontend/connections", Some("Connections")),
    ("frontend", Some("Frontend")),
    ("monitor", Some("Monitor")),
    ("lifecycle", Some("Shard")),
];
/// None of these imports another, not even a lower one. The services choose among them.
const SIBLINGS: [&str; 3] = ["frontend/raw", "frontend/txn", "frontend/gateway"];
/// The files outside of the folders, except `lib.rs`. They belong to the lowest layer.
const FILES: [&str; 3] = ["error.rs", "options.rs", "connection_limit.rs"];
/// In these folders no type has an open field, not even one of plain data.
const CLOSED: [&str; 3] = ["transport", "repair/state", "coordinator"];
/// A shared reference is enough to change a value of one of these types.
const CELLS: [&str; 7] = ["Cell", "RefCell", "OnceCell", "RefMut", "Mutex", "Notify", "Semaphore"];
const SHARD_METHODS_MAX: usize = 25;

fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(path)
}

/// A file, or the files in a folder without those of the other layers within it.
fn files(path: &str) -> Vec<String> {
    let Ok(entries) = std::fs::read_dir(source(path)) else { return vec![path.to_owned()] };
    let names = entries.map(|entry| entry.expect("an entry").file_name());
    let paths = names.map(|name| format!("{path}/{}", name.display()));
    paths.filter(|path| !is_layer(path)).flat_map(|path| files(&path)).collect()
}

/// The code in the [`files`] of a path, without comments.
fn code(path: &str) -> String {
    let read = |file: &String| std::fs::read_to_string(source(file)).expect("a source file");
    let text: String = files(path).iter().map(read).collect();
    text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with("//")).collect()
}

/// The innermost layer of the item whose path from the crate's root begins `used`. The root exports
/// items of all layers, so its own names belong to none.
fn layer_of(used: &str) -> Option<&'static str> {
    let end = used.find(|it: char| !it.is_alphanumeric() && !"_:".contains(it));
    let item = used[..end.unwrap_or(used.len())].replace("::", "/") + "/";
    let contains = |path: &&str| item.starts_with(&format!("{}/", path.trim_end_matches(".rs")));
    paths().filter(contains).max_by_key(|path| path.len())
}

fn is_layer(path: &str) -> bool {
    LAYERS.iter().any(|(folder, _)| *folder == path)
}

/// The loose files and the folders, from the lowest to the highest.
fn paths() -> impl Iterator<Item = &'static str> {
    FILES.into_iter().chain(LAYERS.map(|(folder, _)| folder))
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|it: char| !it.is_alphanumeric() && it != '_')
}

/// The lines of all top-level blocks that begin with `head`.
fn blocks<'a>(code: &'a str, head: &'a str) -> impl Iterator<Item = &'a str> {
    code.split(head).skip(1).flat_map(|rest| rest.lines().take_while(|line| *line != "}"))
}

/// The declarations that other folders can see, each from the end of its visibility.
fn open_declarations(folder: &str) -> Vec<String> {
    let all = code(folder);
    // In a folder's mod.rs, `pub(super)` also reaches outside of the folder.
    let root = code(&format!("{folder}/mod.rs"));
    let mut declarations = Vec::new();
    for (code, visibility) in [(&all, "pub "), (&all, "pub(crate) "), (&root, "pub(super) ")] {
        for (start, _) in code.match_indices(visibility) {
            let rest = &code[start + visibility.len()..];
            let end = if is_field(rest) { ['\n', '\n'] } else { ['{', ';'] };
            let text = rest.split(end).next().unwrap_or_default();
            // A field of a tuple struct has no name.
            let name = if code[..start].ends_with('(') { "0: " } else { "" };
            declarations.push(format!("{name}{text}"));
        }
    }
    declarations
}

fn is_field(declaration: &str) -> bool {
    declaration.split(' ').next().is_some_and(|name| name.ends_with(':'))
}

#[test]
fn every_folder_is_a_layer() {
    for entry in std::fs::read_dir(source("")).expect("the sources") {
        let name = entry.expect("an entry").file_name();
        assert!(name == "lib.rs" || paths().any(|path| name == path), "{}", name.display());
    }
    assert_eq!(files("frontend"), ["frontend/mod.rs"]);
}

#[test]
fn no_folder_imports_a_higher_one() {
    let mut upward = Vec::new();
    for (position, path) in paths().enumerate() {
        let is_allowed = |layer: &str| {
            let is_sibling = SIBLINGS.contains(&path) && SIBLINGS.contains(&layer) && layer != path;
            !is_sibling && paths().take(position.max(FILES.len()) + 1).any(|lower| lower == layer)
        };
        for used in code(path).split("crate::").skip(1) {
            if !layer_of(used).is_some_and(is_allowed) {
                upward.push(format!("{path} imports {}", used.lines().next().unwrap_or_default()));
            }
        }
    }
    assert!(upward.is_empty(), "{upward:#?}");
}

/// Other layers must be named in full, or the test above would miss them.
#[test]
fn no_relative_path_leaves_its_layer() {
    for path in paths() {
        for file in files(path) {
            let mut depth = file[path.len()..].trim_end_matches("/mod.rs").matches('/').count();
            let mut is_in_module = false;
            for line in code(&file).lines() {
                if line.ends_with(" {")
                    && !line.starts_with(' ')
                    && words(line).any(|it| it == "mod")
                {
                    is_in_module = true;
                    depth += 1;
                } else if line == "}" && std::mem::take(&mut is_in_module) {
                    depth -= 1;
                }
                assert!(!line.contains(&"super::".repeat(depth + 1)), "{file}: {line}");
            }
        }
    }
}

#[test]
fn only_lifecycle_names_the_shard() {
    for path in paths().filter(|path| *path != "lifecycle") {
        assert!(!words(&code(path)).any(|word| ["Shard", "shard"].contains(&word)), "{path}");
    }
}

#[test]
fn the_shard_has_few_methods() {
    let code = code("lifecycle");
    let is_method = |line: &&str| words(line).any(|word| word == "fn");
    let methods: Vec<_> = blocks(&code, "\nimpl Shard {\n").filter(is_method).collect();
    assert!((1..=SHARD_METHODS_MAX).contains(&methods.len()), "{methods:#?}");
}

#[test]
fn an_owner_has_its_methods_in_its_folder() {
    for path in paths() {
        let code = code(path);
        for (folder, owner) in LAYERS {
            let Some(owner) = owner else { continue };
            let heads = code.lines().filter(|line| line.starts_with("impl"));
            let mut inherent = heads.filter(|head| !head.contains(" for "));
            let has_methods = inherent.any(|head| words(head).any(|word| word == owner));
            assert_eq!(has_methods, path == folder, "methods of {owner} in {path}");
        }
    }
}

#[test]
fn an_owner_has_private_fields() {
    for (folder, _) in LAYERS.iter().skip_while(|(folder, _)| *folder != "core") {
        let root = code(&format!("{folder}/mod.rs"));
        let head = if *folder == "lifecycle" { "struct Parts {\n" } else { "struct Inner {\n" };
        let fields: Vec<_> = blocks(&root, head).collect();
        assert!(!fields.is_empty(), "{folder} has no state");
        assert_eq!(fields.iter().find(|field| field.contains("pub")), None, "{folder}");
        assert!(!root.contains("(pub"), "{folder} has an open tuple struct");
    }
    for folder in CLOSED {
        let open = open_declarations(folder);
        assert_eq!(open.iter().find(|declaration| is_field(declaration)), None, "{folder}");
    }
}

/// `replica` is exempt: the parts that drive a peer work on its state.
#[test]
fn no_folder_hands_out_a_cell() {
    let mut open = Vec::new();
    for (folder, _) in LAYERS.iter().filter(|(folder, _)| *folder != "replica") {
        for declaration in open_declarations(folder) {
            let result = declaration.split_once(") -> ").map(|(_, result)| result);
            let handed_out = if is_field(&declaration) { Some(&declaration[..]) } else { result };
            if handed_out.is_some_and(|text| words(text).any(|word| CELLS.contains(&word))) {
                open.push(format!("{folder}: {declaration}"));
            }
        }
    }
    // The store's own clients watch this counter, and the crate client defines its type.
    assert_eq!(open, ["transport: fn route_changes(&self) -> Rc<Cell<u64>> "]);
}
