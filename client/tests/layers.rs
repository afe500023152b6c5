//! The folders of this crate are layers, and each owns its state. The compiler keeps private fields
//! private, but would allow an import from a higher folder or an open cell. These tests read the
//! source and refuse both.

#![expect(clippy::disallowed_methods, reason = "the tests read source files")]

use std::path::{Path, PathBuf};

/// The files and folders from the lowest to the highest, each with the type that owns its state.
const LAYERS: [(&str, Option<&str>); 13] = [
    ("error", None),
    ("options.rs", None),
    ("notices.rs", None),
    ("tuple", None),
    ("routing", Some("Router")),
    ("call", Some("Calls")),
    ("raw", Some("RawClient")),
    ("txn", Some("TxnClient")),
    ("watch", Some("WatchClient")),
    ("lease", Some("LeaseClient")),
    ("admin", Some("AdminClient")),
    ("cluster", Some("Cluster")),
    ("handle", Some("Client")),
];
/// These files only export names.
const EXPORTS: [&str; 4] = ["lib.rs", "administration.rs", "advanced.rs", "security.rs"];
/// A shared reference is enough to change a value of one of these types.
const CELLS: [&str; 7] = ["Cell", "RefCell", "OnceCell", "RefMut", "Mutex", "Notify", "Semaphore"];
const TOP_FILES_MAX: usize = 10;
/// `Cluster` needs private methods only to assemble its parts, and to reach them.
const PRIVATE_METHODS_MAX: usize = 10;

fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(path)
}

/// The files in a folder and below it, or the file itself.
fn files(path: &str) -> Vec<String> {
    let Ok(entries) = std::fs::read_dir(source(path)) else { return vec![path.to_owned()] };
    let names = entries.map(|entry| entry.expect("an entry").file_name());
    names.flat_map(|name| files(&format!("{path}/{}", name.display()))).collect()
}

/// The code in a file or folder, without comments.
fn code(path: &str) -> String {
    let read = |file: &String| std::fs::read_to_string(source(file)).expect("a source file");
    let text: String = files(path).iter().map(read).collect();
    text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with("//")).collect()
}

fn owners() -> impl Iterator<Item = (&'static str, &'static str)> {
    LAYERS.into_iter().filter_map(|(folder, owner)| Some((folder, owner?)))
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|it: char| !it.is_alphanumeric() && it != '_').filter(|word| !word.is_empty())
}

/// The lines of all top-level blocks that begin with `head`, without their first ones.
fn blocks<'a>(code: &'a str, head: &'a str) -> impl Iterator<Item = &'a str> {
    code.split(head).skip(1).flat_map(|rest| rest.lines().skip(1).take_while(|line| *line != "}"))
}

/// The names by which `crate::` leads into a layer: its own, and those that the root may export.
fn names_at_root(path: &str) -> Vec<String> {
    let code = code(path);
    let public = code.lines().filter(|line| line.starts_with("pub ") && !line.contains(" use "));
    let names = public.filter_map(|line| words(line).filter(|word| *word != "async").nth(2));
    names.chain([path.trim_end_matches(".rs")]).map(str::to_owned).collect()
}

/// The first name of each path that begins with `crate::`.
fn imports(code: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for used in code.split("crate::").skip(1) {
        assert!(!used.starts_with('*'), "a glob of the root imports all layers");
        let list = if used.starts_with('{') { used.split(';').next() } else { words(used).next() };
        names.extend(list.unwrap_or_default().split(',').filter_map(|path| words(path).next()));
    }
    names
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
fn the_top_has_only_layers_and_few_files() {
    let mut count = 0;
    for entry in std::fs::read_dir(source("")).expect("the sources") {
        let entry = entry.expect("an entry");
        let name = entry.file_name();
        let mut known = LAYERS.iter().map(|(path, _)| path).chain(&EXPORTS);
        assert!(known.any(|path| name == *path), "{}", name.display());
        count += usize::from(entry.path().is_file());
    }
    assert!(count <= TOP_FILES_MAX, "{count} files");
}

#[test]
fn no_folder_imports_a_higher_one() {
    let mut upward = Vec::new();
    for (position, (path, _)) in LAYERS.iter().enumerate() {
        let above = LAYERS[position + 1..].iter().map(|(path, _)| *path);
        let mut higher: Vec<String> = above.flat_map(names_at_root).collect();
        higher.extend(EXPORTS.map(|file| file.trim_end_matches(".rs").to_owned()));
        for file in files(path) {
            let code = code(&file);
            let wrong =
                imports(&code).into_iter().filter(|it| higher.iter().any(|name| name == it));
            upward.extend(wrong.map(|name| format!("{file} imports {name}")));
            // A module of tests is one level deeper than its file.
            let depth = file.trim_end_matches("/mod.rs").split('/').count();
            let outside_tests = code.split("#[cfg(test)]").next().unwrap_or_default();
            let leaves_folder = outside_tests.contains(&"super::".repeat(depth));
            assert!(!leaves_folder, "{file} must name other folders in full");
        }
    }
    assert!(upward.is_empty(), "{upward:#?}");
}

#[test]
fn no_part_names_the_cluster() {
    for (path, _) in LAYERS.iter().take_while(|(path, _)| *path != "cluster") {
        assert!(!words(&code(path)).any(|word| word == "Cluster"), "{path}");
    }
}

#[test]
fn the_cluster_has_few_private_methods() {
    let code = code("cluster");
    let is_private = |line: &&str| words(line).any(|word| word == "fn") && !line.contains("pub ");
    let methods: Vec<_> = blocks(&code, "\nimpl Cluster {").filter(is_private).collect();
    assert!((1..=PRIVATE_METHODS_MAX).contains(&methods.len()), "{methods:#?}");
}

#[test]
fn an_owner_has_its_methods_in_its_folder() {
    for (path, _) in LAYERS {
        let code = code(path);
        for (folder, owner) in owners() {
            let heads = code.lines().filter(|line| line.starts_with("impl"));
            let mut inherent = heads.filter(|head| !head.contains(" for "));
            let has_methods = inherent.any(|head| words(head).any(|word| word == owner));
            assert_eq!(has_methods, path == folder, "methods of {owner} in {path}");
        }
    }
}

#[test]
fn an_owner_has_private_fields() {
    for (folder, owner) in owners() {
        let root = code(&format!("{folder}/mod.rs"));
        let head = format!("struct {owner}");
        let mut fields: Vec<_> = blocks(&root, &head).collect();
        assert!(!fields.is_empty(), "{folder} has no state");
        fields.extend(blocks(&root, "struct Inner {").chain(blocks(&root, "struct Common {")));
        assert_eq!(fields.iter().find(|field| field.contains("pub")), None, "{folder}");
    }
}

#[test]
fn no_folder_hands_out_a_cell() {
    let mut open = Vec::new();
    for (folder, _) in owners() {
        for declaration in open_declarations(folder) {
            let result = declaration.rsplit_once(") -> ").map(|(_, result)| result);
            let handed_out = if is_field(&declaration) { Some(&declaration[..]) } else { result };
            if handed_out.is_some_and(|text| words(text).any(|word| CELLS.contains(&word))) {
                let name = words(&declaration).find(|word| *word != "fn").unwrap_or_default();
                open.push(format!("{folder}: {name}"));
            }
        }
    }
    // A caller adds its part to an open batch, whose type is its own.
    assert_eq!(open, ["call: open_batch", "cluster: open_batch"]);
}

/// `routing` knows whether the client has prefixes or runs in a store, and `Cluster` tells its
/// callers. Every other folder asks in one file.
#[test]
fn only_the_file_route_chooses_a_route() {
    let folders = owners().map(|(folder, _)| folder).filter(|folder| *folder != "routing");
    for folder in folders {
        let chooser = if folder == "cluster" { "mod.rs" } else { "route.rs" };
        for file in files(folder).iter().filter(|file| **file != format!("{folder}/{chooser}")) {
            let asks = words(&code(file)).any(|word| ["is_confined", "own_store"].contains(&word));
            assert!(!asks, "{file}");
        }
    }
}
