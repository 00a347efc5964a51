"""The servers of `cargo xtask matrix`."""
