//! The linker argument that lets glommio open its rings through this crate, which gives it one of
//! the kernel's instead of three: see `src/glommio_machine/ring`.
//!
//! This package's tests are linked with it. The build script of a dependent finds it in
//! `DEP_PINION_RUNTIME_ONE_RING`. A program without it runs on glommio's own rings.

/// The functions of glommio's C library that make system calls.
const FUNCTIONS: [&str; 4] = [
    "__sys_io_uring_setup",
    "__sys_io_uring_enter",
    "__sys_io_uring_enter2",
    "__sys_io_uring_register",
];

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    let one_ring = format!("-Wl,--wrap={}", FUNCTIONS.join(",--wrap="));
    println!("cargo:one_ring={one_ring}");
    // Cargo refuses this instruction in the packaged crate, which has no tests.
    if std::path::Path::new("tests").exists() {
        println!("cargo:rustc-link-arg-tests={one_ring}");
    }
}
