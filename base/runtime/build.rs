//! Chooses the parts that the target's system can have. macOS gets only what a client needs. Any
//! other build without Linux ends with one message, before the compiler reports errors.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    let system = std::env::var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    let has = |feature: &str| std::env::var_os(format!("CARGO_FEATURE_{feature}")).is_some();
    let is_linux: bool = matches!(system.as_str(), "linux" | "android");
    for (name, is_wanted) in [("linux", true), ("glommio", has("GLOMMIO")), ("sim", has("SIM"))] {
        println!("cargo::rustc-check-cfg=cfg({name})");
        if is_linux && is_wanted {
            println!("cargo::rustc-cfg={name}");
        }
    }
    if !is_linux && (system != "macos" || has("STORE")) {
        println!(
            "cargo::error=Pinion runs only on Linux. Use a container or a virtual machine: see \
             \"macOS and Windows\" in docs/install.md."
        );
    }
}
