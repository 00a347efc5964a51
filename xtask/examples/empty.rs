//! `cargo xtask up` builds this beside the binary, so that cargo selects the features that tests have.

fn main() {}
