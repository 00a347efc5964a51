//! Gives this crate's tests the linker arguments that `deploy/build.rs` gives the binary.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-link-arg=-Wl,--wrap=memcmp,--wrap=bcmp");
}
