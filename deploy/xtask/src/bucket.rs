//! `cargo xtask bucket`: destroys a cluster, and restores it from a real S3 server.

use crate::{rocksdb, setup, shell, test, tools};
use std::path::Path;

/// # Errors
/// When the server can't be installed, or the test fails.
pub fn run(root: &Path) -> anyhow::Result<()> {
    setup::run(true)?;
    rocksdb::ensure(root)?;
    let server = match std::env::var_os("TRIREME_S3_SERVER") {
        Some(server) => server.into(),
        None => tools::S3_SERVER.find()?,
    };
    shell::run(
        test::command(root)?
            .args(["--profile", "bucket"])
            .env("TRIREME_S3_SERVER", server),
    )
}
