//! Links the benchmark as the server is linked: one ring for each core.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    let one_ring = std::env::var("DEP_PINION_RUNTIME_ONE_RING").expect("pinion-runtime sets it");
    println!("cargo:rustc-link-arg-bins={one_ring}");
    // The program must load the RocksDB that it was linked with, wherever that is installed.
    println!("cargo:rerun-if-env-changed=ROCKSDB_LIB_DIR");
    if let Ok(folder) = std::env::var("ROCKSDB_LIB_DIR") {
        println!("cargo:rustc-link-search=native={folder}");
        println!("cargo:rustc-link-arg=-Wl,-rpath,{folder}");
    }
}
