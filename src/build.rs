//! Cargo's build script. Sets `cfg(unoptimised)` at optimisation level 0, for a node's warning at its start.
//!
//! `cfg(debug_assertions)` cannot tell that, because the profile `fast` is optimised and has assertions.

fn main() {
    // Otherwise a change of any file in the package, even of a document, would compile the library again.
    println!("cargo::rerun-if-changed=src/build.rs");
    println!("cargo::rustc-check-cfg=cfg(unoptimised)");
    if std::env::var("OPT_LEVEL").is_ok_and(|level| level == "0") {
        println!("cargo::rustc-cfg=unoptimised");
    }
}
