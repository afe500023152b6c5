//! Rust's standard library for another target.
//!
//! An installed one is used. Otherwise a machine with micromamba builds it from conda-forge's
//! source, which leaves the toolchain unchanged, and any other machine asks rustup.

use super::{cached, copy_into};
use crate::{setup, shell, workspace};
use anyhow::Result;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) const MUSL: &str = "x86_64-unknown-linux-musl";

/// Where Debian has musl's library and start files.
const MUSL_LIBRARY: &str = "/usr/lib/x86_64-linux-musl";
const UNWINDER_SOURCES: [&str; 5] = [
    "libunwind.cpp",
    "UnwindLevel1.c",
    "UnwindLevel1-gcc-ext.c",
    "UnwindRegistersRestore.S",
    "UnwindRegistersSave.S",
];

/// A cargo that has a standard library for `triple`.
pub(super) fn cargo(triple: &str) -> Result<Command> {
    let sysroot = sysroot()?;
    if sysroot.join("lib/rustlib").join(triple).exists() {
        return Ok(shell::cargo([]));
    }
    let version = setup::version(&sysroot.join("bin/rustc"))?;
    let Some(source) = setup::conda(&format!("rust-src={version}")) else {
        let mut rustup = shell::command("rustup", ["target", "add", triple]);
        shell::run(rustup.current_dir(workspace::root()))?;
        return Ok(shell::cargo([]));
    };
    // Cargo looks for the source only within the toolchain, so it gets a copy with both.
    let name = format!("rust-{version}");
    let toolchain = cached(&name, |copy| {
        copy_into(&sysroot.join("bin"), &copy.join("bin"))?;
        copy_into(&sysroot.join("lib"), &copy.join("lib"))?;
        copy_into(&source.join("lib"), &copy.join("lib"))
    })?;
    if triple == MUSL {
        let runtime = format!("{name}/lib/rustlib/{MUSL}/lib/self-contained");
        cached(&runtime, |folder| add_musl_runtime(&toolchain, folder))?;
    }
    let mut cargo = shell::command(&toolchain.join("bin/cargo").to_string_lossy(), ["-Zbuild-std"]);
    cargo.env("RUSTC", toolchain.join("bin/rustc")).env("RUSTC_BOOTSTRAP", "1");
    // rustup's path for libraries would lead the copy of rustc back to the original.
    cargo.env_remove("LD_LIBRARY_PATH").current_dir(workspace::root());
    Ok(cargo)
}

/// The folder of the toolchain that the tree pins.
pub(super) fn sysroot() -> Result<PathBuf> {
    let mut rustc = shell::command("rustc", ["--print", "sysroot"]);
    Ok(shell::output(rustc.current_dir(workspace::root()))?.trim().into())
}

/// Adds what rustup's musl target has besides Rust: the C library, start files and an unwinder.
fn add_musl_runtime(toolchain: &Path, folder: &Path) -> Result<()> {
    setup::debian(&["g++"])?;
    let unwinder = toolchain.join("lib/rustlib/src/rust/src/llvm-project/libunwind");
    let mut compile = shell::command("musl-gcc", ["-c", "-O1", "-fPIC", "-funwind-tables"]);
    compile.args(["-fno-exceptions", "-fno-rtti", "-DNDEBUG", "-D_LIBUNWIND_IS_NATIVE_ONLY"]);
    compile.args(UNWINDER_SOURCES.map(|name| unwinder.join("src").join(name)));
    shell::quietly(compile.arg("-I").arg(unwinder.join("include")).current_dir(folder))?;
    let objects = UNWINDER_SOURCES.map(|name| Path::new(name).with_extension("o"));
    shell::quietly(shell::command("ar", ["rcs", "libunwind.a"]).args(objects).current_dir(folder))?;
    for name in ["libc.a", "rcrt1.o", "crti.o", "crtn.o"] {
        fs::copy(Path::new(MUSL_LIBRARY).join(name), folder.join(name))?;
    }
    for name in ["crtbeginS.o", "crtendS.o", "libgcc.a"] {
        let path = shell::output(Command::new("gcc").arg(format!("-print-file-name={name}")))?;
        fs::copy(path.trim(), folder.join(name))?;
    }
    // C code calls gcc's builtins, and a standard library from source has only some of them. The
    // linker reads a library that is text as a script.
    fs::rename(folder.join("libc.a"), folder.join("libmusl.a"))?;
    Ok(fs::write(folder.join("libc.a"), "GROUP(-lmusl -lgcc)\n")?)
}
