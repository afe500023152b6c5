//! `cargo xtask codegen`: code from the Cap'n Proto schemas, for Rust and for each thin client. The
//! result is checked in, so that only who changes a schema needs the schema compiler. It also
//! refreshes the manual: see [`docs`].
//!
//! A new language needs a back end in [`BACK_ENDS`], which writes its codec from a [`model`].

mod go;
mod model;
mod python;
mod typescript;

use crate::{docs, setup, workspace};
use anyhow::{Context, Result, bail};
use model::{Model, Schemas};
use std::path::Path;

const GENERATED: &str = "capnp/src/generated";
const SCHEMAS: &str = "capnp/schema";
/// The Python package has a copy, because some checkouts have no symbolic links.
const SCHEMA_COPY: &str = "python/pinion_kv/schema";

const BACK_ENDS: &[BackEnd] = &[go::BACK_END, python::BACK_END, typescript::BACK_END];

/// Writes one file of a thin client.
struct BackEnd {
    path: &'static str,
    /// The methods that the client calls, such as `Raw.get`.
    methods: &'static [&'static str],
    write: fn(&Model) -> String,
}

pub(crate) fn run(check: bool) -> Result<()> {
    setup::debian(&["capnproto"])?;
    let schemas = rust(check)?;
    for back_end in BACK_ENDS {
        let model = schemas.model(back_end.methods).context(back_end.path)?;
        refresh(Path::new(back_end.path), (back_end.write)(&model).as_bytes(), check)?;
    }
    copy_schemas(check)?;
    docs::refresh(workspace::root(), check)
}

fn copy_schemas(check: bool) -> Result<()> {
    let root = workspace::root();
    for folder in ["", "include/capnp"] {
        let source = root.join(SCHEMAS).join(folder);
        for name in names(&source, ".capnp")? {
            let copy = Path::new(SCHEMA_COPY).join(folder).join(&name);
            refresh(&copy, &std::fs::read(source.join(name))?, check)?;
        }
    }
    Ok(())
}

/// Returns the schemas as the compiler has read them.
fn rust(check: bool) -> Result<Schemas> {
    let checked_in = workspace::root().join(GENERATED);
    if !check {
        let schemas = generate(&checked_in)?;
        println!("wrote {GENERATED}");
        return Ok(schemas);
    }
    let fresh = workspace::target().join("codegen-check");
    let schemas = generate(&fresh)?;
    let differing = differing(&checked_in, &fresh)?;
    if !differing.is_empty() {
        bail!("not what the schemas give: {}; run `cargo xtask codegen`", differing.join(", "));
    }
    println!("{GENERATED} is fresh");
    Ok(schemas)
}

/// Gives a file of the repository this content, or checks that it has it.
fn refresh(path: &Path, content: &[u8], check: bool) -> Result<()> {
    let file = workspace::root().join(path);
    if std::fs::read(&file).is_ok_and(|present| present == content) {
        return Ok(());
    }
    if check {
        bail!("not what the schemas give: {}; run `cargo xtask codegen`", path.display());
    }
    std::fs::create_dir_all(file.parent().context("a file has a folder")?)?;
    std::fs::write(&file, content).with_context(|| path.display().to_string())?;
    println!("wrote {}", path.display());
    Ok(())
}

/// Writes one `NAME_capnp.rs` for each schema to `output`. Nothing of the workspace is built for
/// it: while a schema is changed, what uses the generated code often does not compile.
fn generate(output: &Path) -> Result<Schemas> {
    let schemas = workspace::root().join(SCHEMAS);
    let request = tempfile::NamedTempFile::new()?;
    std::fs::create_dir_all(output)?;
    let mut compiler = capnpc::CompilerCommand::new();
    compiler
        .src_prefix(&schemas)
        .import_path(schemas.join("include"))
        .no_standard_import()
        .default_parent_module(vec!["generated".into()])
        .raw_code_generator_request_path(request.path())
        .output_path(output);
    for schema in names(&schemas, ".capnp")? {
        compiler.file(schemas.join(schema));
    }
    compiler.run().context("the schemas do not compile")?;
    Schemas::parse(&std::fs::read(request.path())?)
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
