//! The benchmarks of `cargo bench` are in the folder benches. docs/performance.md lists them.
