//! Gets the program of a release onto this machine.

use anyhow::Context as _;
use std::path::PathBuf;
use std::time::Duration;
use support::Env;
use tempfile::TempDir;
use tokio::time::timeout;
use trireme_host::files;
use trireme_tls::{ClientTls, Trust};

const MAX_DOWNLOAD_BYTES: usize = 512 << 20;
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(900);

/// Returns the file that a path or an HTTPS URL names. A download lasts as long as its directory.
/// The caller checks the digest.
pub async fn provide(from: &str) -> anyhow::Result<(PathBuf, Option<TempDir>)> {
    if from.starts_with('/') {
        return Ok((from.into(), None));
    }
    let tls = ClientTls::with_alpn(&Trust::System.read()?.unwrap_or_default(), None, &[b"http/1.1"])?;
    let env = Env::production();
    let fetching = async {
        anyhow::Ok(
            timeout(
                DOWNLOAD_TIMEOUT,
                http_client::fetch(&*env.net, &tls, from, None, MAX_DOWNLOAD_BYTES),
            )
            .await??,
        )
    };
    let content = fetching.await.context("failed to download the release")?;
    // Programs can run here, unlike in a `/tmp` with `noexec`.
    let program = std::env::current_exe()?;
    let beside = program.parent().context("the running program has no directory")?;
    let directory = tempfile::Builder::new()
        .prefix(".trireme-download")
        .tempdir_in(beside)?;
    let path = directory.path().join("trireme");
    files::write(&path, &content, 0o700)?;
    Ok((path, Some(directory)))
}
