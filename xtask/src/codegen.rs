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
use std::path::{Path, PathBuf};

const GENERATED: &str = "capnp/src/generated";
/// The code of the schemas that only stores use is in the server's crate.
const GENERATED_FOR_SERVER: &str = "capnp/server/src/generated";
const SERVER_FILES: [&str; 2] = ["link_capnp.rs", "system_capnp.rs"];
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
    let fresh = tempfile::tempdir()?;
    let schemas = generate(fresh.path())?;
    let mut written = Vec::new();
    for name in names(fresh.path(), "_capnp.rs")? {
        let is_for_server = SERVER_FILES.contains(&name.as_str());
        let path =
            Path::new(if is_for_server { GENERATED_FOR_SERVER } else { GENERATED }).join(&name);
        refresh(&path, &std::fs::read(fresh.path().join(name))?, check)?;
        written.push(path);
    }
    for folder in [GENERATED, GENERATED_FOR_SERVER] {
        check_no_others(workspace::root(), folder, &written)?;
    }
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

/// Fails if a folder below `root` has generated code that no schema gives.
fn check_no_others(root: &Path, folder: &str, written: &[PathBuf]) -> Result<()> {
    for name in names(&root.join(folder), "_capnp.rs")? {
        let path = Path::new(folder).join(name);
        if !written.contains(&path) {
            bail!("no schema gives {}; delete it", path.display());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_code_without_a_schema_is_an_error() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("code")).unwrap();
        let add = |name| std::fs::write(root.path().join("code").join(name), "a").unwrap();
        let check = || check_no_others(root.path(), "code", &["code/same_capnp.rs".into()]);
        add("same_capnp.rs");
        add("mod.rs");
        check().unwrap();
        add("more_capnp.rs");
        assert!(check().unwrap_err().to_string().contains("code/more_capnp.rs"));
    }
}
