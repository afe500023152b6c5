//! Links the benchmark as the server is linked: one ring for each core.

#[path = "../../runtime/link.rs"]
mod link;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed=../../runtime/link.rs");
    link::with_one_ring("bins");
    // The program must load the RocksDB that it was linked with, wherever that is installed.
    println!("cargo:rerun-if-env-changed=ROCKSDB_LIB_DIR");
    if let Ok(folder) = std::env::var("ROCKSDB_LIB_DIR") {
        println!("cargo:rustc-link-search=native={folder}");
        println!("cargo:rustc-link-arg=-Wl,-rpath,{folder}");
    }
}
