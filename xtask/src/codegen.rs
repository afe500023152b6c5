//! `cargo xtask codegen`: Rust from the Cap'n Proto schemas. The result is checked in, so that only
//! who changes a schema needs the schema compiler. It also refreshes the manual: see [`docs`].

use crate::{docs, setup, workspace};
use anyhow::{Context, Result, bail};
use std::path::Path;

const GENERATED: &str = "capnp/src/generated";

pub(crate) fn run(check: bool) -> Result<()> {
    schemas(check)?;
    docs::refresh(workspace::root(), check)
}

fn schemas(check: bool) -> Result<()> {
    setup::debian(&["capnproto"])?;
    let checked_in = workspace::root().join(GENERATED);
    if !check {
        generate(&checked_in)?;
        println!("wrote {GENERATED}");
        return Ok(());
    }
    let fresh = workspace::target().join("codegen-check");
    generate(&fresh)?;
    let differing = differing(&checked_in, &fresh)?;
    if !differing.is_empty() {
        bail!("not what the schemas give: {}; run `cargo xtask codegen`", differing.join(", "));
    }
    println!("{GENERATED} is fresh");
    Ok(())
}

/// Writes one `NAME_capnp.rs` for each schema to `output`. Nothing of the workspace is built for
/// it: while a schema is changed, what uses the generated code often does not compile.
fn generate(output: &Path) -> Result<()> {
    let schemas = workspace::root().join("capnp/schema");
    std::fs::create_dir_all(output)?;
    let mut compiler = capnpc::CompilerCommand::new();
    compiler
        .src_prefix(&schemas)
        .import_path(schemas.join("include"))
        .no_standard_import()
        .default_parent_module(vec!["generated".into()])
        .output_path(output);
    for schema in names(&schemas, ".capnp")? {
        compiler.file(schemas.join(schema));
    }
    compiler.run().context("the schemas do not compile")
}

/// The files of a folder whose names end so, sorted.
fn names(folder: &Path, end: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(|| folder.display().to_string())? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.ends_with(end) {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

/// Names of the files that are not alike in both folders.
fn differing(left: &Path, right: &Path) -> Result<Vec<String>> {
    let mut names = [names(left, "_capnp.rs")?, names(right, "_capnp.rs")?].concat();
    names.sort();
    names.dedup();
    names
        .retain(|name| std::fs::read(left.join(name)).ok() != std::fs::read(right.join(name)).ok());
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_one_folder_lacks_differs() {
        let (left, right) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for folder in [&left, &right] {
            std::fs::write(folder.path().join("same_capnp.rs"), "a").unwrap();
            std::fs::write(
                folder.path().join("mod.rs"),
                folder.path().to_string_lossy().as_bytes(),
            )
            .unwrap();
        }
        std::fs::write(right.path().join("more_capnp.rs"), "b").unwrap();
        assert_eq!(differing(left.path(), right.path()).unwrap(), ["more_capnp.rs"]);
    }
}
