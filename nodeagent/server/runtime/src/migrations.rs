//! What earlier releases have left of their private containerd:
//!
//! - a `containerd.toml` or `hosts.toml` without the agent's header, which the agent may still replace;
//! - the log file beside such a `containerd.toml`;
//! - a running containerd with the private directories of 0.2.0 and earlier, which can't be converted.

use nodeagent_server_host::config::NodeAgentConfig;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::Path;

/// Whether the text has the fixed form of a `containerd.toml`, or one of the two of a `hosts.toml`.
pub(crate) fn is_generated_without_header(text: &str) -> bool {
    const PULLS: &str = "capabilities = [\"pull\", \"resolve\"]\n";
    let first = text
        .strip_prefix("server = ")
        .and_then(|rest| rest.split_once('\n'));
    let (server, rest) = first.unwrap_or(("", text));
    is_configuration_without_header(text)
        || (rest.starts_with(PULLS) && rest.contains("\n\n[host]\n"))
        || rest == format!("\n[host.{server}]\n  {PULLS}")
}

fn is_configuration_without_header(text: &str) -> bool {
    text.starts_with("version = 2\nroot = ") && text.contains("/containerd-opt\"")
}

/// Removes `containerd.log`, which grew without limit on an in-memory file system. Only the form of the
/// `configuration` beside it shows that it is the agent's.
pub(crate) fn remove_log(configuration: &Path) -> io::Result<()> {
    if is_configuration_without_header(&read(configuration)?) {
        disk::remove_file(&configuration.with_file_name("containerd.log"))?;
    }
    Ok(())
}

/// Whether a containerd runs that has network namespaces and CNI files in its run directory, where this node would
/// use the machine's. 0.3.0 and 0.4.0 left it so until the next boot. The node of such a local cluster has no
/// directories of its own, and would write to its host's.
pub fn runs_with_private_directories(config: &NodeAgentConfig) -> io::Result<bool> {
    if config.external_runtime.is_some() || !config.containerd.shares_namespaces {
        return Ok(false);
    }
    let is_private =
        read(&config.run_dir.join("containerd.toml"))?.contains("netns_mounts_under_state_dir = true");
    Ok(is_private && UnixStream::connect(config.runtime_socket()).is_ok())
}

fn read(path: &Path) -> io::Result<String> {
    let content = disk::read(path)?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&content).into_owned())
}
