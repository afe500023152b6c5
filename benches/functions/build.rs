//! Links the benchmarks so that each core has one ring.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    let one_ring = std::env::var("DEP_PINION_RUNTIME_ONE_RING").expect("pinion-runtime sets it");
    println!("cargo:rustc-link-arg-benches={one_ring}");
}
