//! Tells the server whether it is optimized, which it logs at startup
//! (docs/CONTRIBUTING.md#build-profiles).

fn main() {
    let level = std::env::var("OPT_LEVEL").unwrap_or_default();
    println!("cargo:rustc-env=OTTLA_OPT_LEVEL={level}");
    println!("cargo:rerun-if-changed=build.rs");
}
