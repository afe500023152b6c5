//! Ends a build for another kernel than Linux with one message, before the compiler reports errors.
//!
//! Sets `DEP_PINION_RUNTIME_ONE_RING`, which the build scripts of dependents may pass to the
//! linker. No program needs it, so it is an argument that rustc passes anyway.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:one_ring=-Wl,-z,noexecstack");
    let system = std::env::var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    if !matches!(system.as_str(), "linux" | "android") {
        println!(
            "cargo::error=Pinion runs only on Linux. Use a container or a virtual machine: see \
             \"macOS and Windows\" in docs/install.md."
        );
    }
}
