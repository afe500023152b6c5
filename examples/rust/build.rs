//! Generates Rust from the schemas. It needs the program `capnp`: Debian's package capnproto.

use std::fmt::Write;

const SCHEMAS: &str = "../../capnp/schema";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed={SCHEMAS}");
    let mut compiler = capnpc::CompilerCommand::new();
    compiler.src_prefix(SCHEMAS).import_path(format!("{SCHEMAS}/include")).no_standard_import();
    let mut modules = String::new();
    for entry in std::fs::read_dir(SCHEMAS)? {
        let entry = entry?;
        if let Some(name) = entry.file_name().to_string_lossy().strip_suffix(".capnp") {
            compiler.file(entry.path());
            writeln!(modules, "capnp::generated_code!(pub mod {name}_capnp);")?;
        }
    }
    std::fs::write(std::env::var("OUT_DIR")? + "/schemas.rs", modules)?;
    Ok(compiler.run()?)
}
