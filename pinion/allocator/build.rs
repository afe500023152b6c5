//! Compiles mimalloc without its large pages, for the program.
//!
//! mimalloc would keep blocks of 84 to 512 KiB in pages of 4 MiB, one for each size. Their free
//! parts stay resident: about 15 MiB a core under writes. Only a macro turns these pages off, and
//! libmimalloc-sys has no feature for it. So this script compiles that crate's source itself.
//!
//! The linker takes all of this copy. It then has no undefined symbol left for which it would take
//! the copy of libmimalloc-sys.

use std::path::PathBuf;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let include = std::env::var_os("DEP_MIMALLOC_INCLUDE_DIR");
    let include = PathBuf::from(include.expect("libmimalloc-sys tells where its headers are"));
    cc::Build::new()
        .file(include.with_file_name("src").join("static.c"))
        .include(&include)
        .define("MI_ENABLE_LARGE_PAGES", "0")
        // The other options are those of libmimalloc-sys in a release build.
        .define("MI_DEBUG", "0")
        .define("MI_BUILD_RELEASE", None)
        .define("NDEBUG", None)
        .flag("-ftls-model=initial-exec")
        .warnings(false)
        .link_lib_modifier("+whole-archive")
        .compile("pinion_mimalloc");
}
