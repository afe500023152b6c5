//! Sets `DEP_PINION_RUNTIME_ONE_RING`, which the build scripts of dependents may pass to the
//! linker. No program needs it, so it is an argument that rustc passes anyway.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:one_ring=-Wl,-z,noexecstack");
}
