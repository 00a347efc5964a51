//! Reads the runtime's cache of CNI results, and removes this node's stale or damaged ones.
//! A pod can change its own interface, but not these files.

use nodeagent_core::PodPort;
use std::io;
use std::path::{Path, PathBuf};

/// The cache directory, which has a file `NETWORK-SANDBOX-INTERFACE` for each result.
const RESULTS: &str = "/var/lib/cni/results";

/// What some results say about the ports of their sandboxes.
#[derive(Default)]
pub(crate) struct Ports {
    pub ports: Vec<PodPort>,
    /// The results that name no port.
    pub damaged: Vec<PathBuf>,
}

pub async fn port_of_sandbox(sandbox_id: &str) -> io::Result<PodPort> {
    let suffix = format!("-{sandbox_id}-eth0");
    let found = ports(|name| name.ends_with(&suffix)).await;
    found
        .and_then(|mut found| match (found.ports.pop(), found.damaged.pop()) {
            (Some(port), _) => Ok(port),
            (None, Some(file)) => Err(io::Error::other(format!("{} names none", file.display()))),
            (None, None) => Err(io::ErrorKind::NotFound.into()),
        })
        .map_err(|error| io::Error::other(format!("failed to find the sandbox's port in {RESULTS}: {error}")))
}

/// Returns the ports of all sandboxes in a network. Some may no longer exist.
pub(crate) async fn ports_of_network(network: &str) -> io::Result<Ports> {
    ports(|name| is_of_network(name, network)).await
}

/// Returns the ids of the sandboxes in a network whose teardown hasn't finished.
pub(super) async fn sandboxes_of_network(network: &str) -> io::Result<Vec<String>> {
    let files = files(|name| is_of_network(name, network)).await?;
    let ids = files.iter().filter_map(|file| file.to_str()?.rsplit('-').nth(1));
    Ok(ids.map(str::to_owned).collect())
}

/// Returns the path and content of each result in a network.
pub(super) async fn entries_of_network(network: &str) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    entries(|name| is_of_network(name, network)).await
}

/// Returns the devices that the plugin `bandwidth` has created for the sandboxes in a network.
pub(super) async fn shapers_of_network(network: &str) -> io::Result<Vec<String>> {
    let mut shapers = Vec::new();
    for (_, entry) in entries_of_network(network).await? {
        let entry: serde_json::Value = serde_json::from_slice(&entry).unwrap_or_default();
        let interfaces = entry["result"]["interfaces"].as_array().into_iter().flatten();
        let names = interfaces.filter_map(|interface| interface["name"].as_str());
        shapers.extend(names.filter(|name| name.starts_with("bwp")).map(str::to_owned));
    }
    Ok(shapers)
}

/// Removes those results of a sandbox that aren't JSON, and returns whether there were any.
///
/// The runtime doesn't sync these files, so a power cut can leave them empty. libcni before 1.2 then refuses
/// for good to tear the network down. Later versions remove the file in the same way.
pub async fn forget_damaged(sandbox_id: &str) -> io::Result<bool> {
    let mut has_removed = false;
    for (file, entry) in entries(|name| is_of_sandbox(name, sandbox_id)).await? {
        if serde_json::from_slice::<serde_json::Value>(&entry).is_err() {
            tokio::fs::remove_file(&file).await?;
            tracing::warn!(file = %file.display(), "removed a damaged CNI result");
            has_removed = true;
        }
    }
    Ok(has_removed)
}

/// Removes the result for the loopback device of a network namespace.
pub async fn forget_loopback(namespace: &Path) -> io::Result<()> {
    for (file, entry) in loopback_entries().await? {
        let entry: serde_json::Value = serde_json::from_slice(&entry).unwrap_or_default();
        if entry["result"]["interfaces"][0]["sandbox"]
            .as_str()
            .map(Path::new)
            == Some(namespace)
        {
            tokio::fs::remove_file(file).await?;
        }
    }
    Ok(())
}

pub(super) async fn forget_network(network: &str, run_dir: &Path) -> io::Result<()> {
    let own = files(|name| is_of_network(name, network)).await?;
    for (file, entry) in loopback_entries().await? {
        if is_own_loopback(&entry, &own, run_dir) {
            tokio::fs::remove_file(file).await?;
        }
    }
    for file in own {
        tokio::fs::remove_file(file).await?;
    }
    Ok(())
}

async fn loopback_entries() -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    entries(|name| name.starts_with("cni-loopback-")).await
}

/// Whether the cached CNI result for a sandbox's loopback device is this node's. All users of containerd
/// share the loopback network. A result is ours if its sandbox has a cache file in `own`, or if our private
/// containerd had its namespace.
fn is_own_loopback(entry: &[u8], own: &[PathBuf], run_dir: &Path) -> bool {
    let entry: serde_json::Value = serde_json::from_slice(entry).unwrap_or_default();
    let is_own = |id: &str| {
        own.iter()
            .any(|file| file.to_string_lossy().ends_with(&format!("-{id}-eth0")))
    };
    let namespace = entry["result"]["interfaces"][0]["sandbox"].as_str();
    entry["containerId"].as_str().is_some_and(is_own)
        || namespace.is_some_and(|path| Path::new(path).starts_with(run_dir.join("containerd")))
}

/// Whether a cache file belongs to `network`. A prefix check isn't enough, because one network's name can
/// begin with another's.
fn is_of_network(file: &str, network: &str) -> bool {
    let sandbox = file
        .strip_prefix(network)
        .and_then(|rest| rest.strip_suffix("-eth0"));
    sandbox.is_some_and(|sandbox| sandbox.rfind('-') == Some(0))
}

/// Whether a cache file belongs to a sandbox, in any network and for any interface.
fn is_of_sandbox(file: &str, sandbox_id: &str) -> bool {
    !sandbox_id.is_empty() && file.contains(&format!("-{sandbox_id}-"))
}

async fn ports(is_wanted: impl Fn(&str) -> bool) -> io::Result<Ports> {
    let mut found = Ports::default();
    for (file, entry) in entries(is_wanted).await? {
        match PodPort::from_cni_cache(&entry) {
            Some(port) => found.ports.push(port),
            None => found.damaged.push(file),
        }
    }
    Ok(found)
}

async fn entries(is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    let mut entries = Vec::new();
    for file in files(is_wanted).await? {
        match tokio::fs::read(&file).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            content => entries.push((file, content?)),
        }
    }
    Ok(entries)
}

async fn files(is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut entries = match tokio::fs::read_dir(RESULTS).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(files),
        entries => entries?,
    };
    while let Some(entry) = entries.next_entry().await? {
        if is_wanted(&entry.file_name().to_string_lossy()) {
            files.push(entry.path());
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::{is_of_sandbox, is_own_loopback};

    #[test]
    fn the_result_of_another_sandbox_is_not_selected() {
        for (file, id, expected) in [
            ("trireme-n-ab12-eth0", "ab12", true),
            ("cni-loopback-ab12-lo", "ab12", true),
            ("trireme-n-ab123-eth0", "ab12", false),
            ("trireme-n-cab12-eth0", "ab12", false),
            ("other--net-ab12-eth0", "", false),
        ] {
            assert_eq!(is_of_sandbox(file, id), expected, "{file}");
        }
    }

    #[test]
    fn a_stale_loopback_result_of_another_runtime_is_not_ours() {
        for (id, namespace, expected) in [
            ("a", "/var/run/netns/gone", true),
            (
                "b",
                "/run/n/containerd/io.containerd.grpc.v1.cri/netns/gone",
                true,
            ),
            ("b", "/var/run/netns/gone", false),
        ] {
            let entry =
                serde_json::json!({"containerId": id, "result": {"interfaces": [{"sandbox": namespace}]}});
            let own = ["trireme-n-a-eth0".into()];
            assert_eq!(
                is_own_loopback(entry.to_string().as_bytes(), &own, "/run/n".as_ref()),
                expected,
                "{entry}"
            );
        }
    }
}
