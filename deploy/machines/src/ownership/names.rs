//! The names of the files that Trireme creates on a machine, or has ever created.

use super::Place;
use regex::Regex;
use std::path::{Path, PathBuf};
use trireme_config::pki;
use trireme_host::files;

/// A pod's UID is a UUID, or a hash for a static pod.
const UID: &str = "[0-9a-f-]{32,64}";
/// The suffix of a file whose write was interrupted.
const DRAFT: &str = ".trireme.new";

/// Lists the paths below `directory` that have one of Trireme's names for this place.
pub fn find(place: Place, directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = match place {
        Place::Keys => having_name(directory, |name| pki::file_names().any(|known| known == name))?,
        Place::Server => for_store(directory)?,
        Place::Agent => {
            let mut state = having_name(directory, |name| nodeagent_server::DATA_ENTRIES.contains(&name))?;
            state.retain(|path| path.is_file());
            state
        }
        _ => Vec::new(),
    };
    for pattern in patterns(place) {
        found.extend(matching(directory, pattern)?);
    }
    // A kubelet creates `plugins` for each of its pods, and the agent doesn't.
    found.retain(|path| place != Place::Kubelet || !path.join("plugins").exists());
    Ok(found)
}

/// Whether one of our paths in [`Place::Volumes`] is what the agent has kept of a deleted volume.
pub fn is_deleted_volume(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Lists the store's entries in a server's data directory.
pub fn for_store(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    having_name(directory, |name| kvstore_server::is_store_entry(name.as_ref()))
}

/// Directories with common names, such as `images`, are never ours as a whole.
/// Only some of their entries are.
fn patterns(place: Place) -> &'static [&'static str] {
    match place {
        Place::Keys => &[
            r"admin\.conf|store-members\.json|scheduled-backups\.(json|key|next)|backup\.yaml|renewal\.lock",
            r"server-wireguard-peers\.json|(server|agent)-revision\.json|machine-id|upgrade\.json",
            r"join-token|detected-address|store-moves|restore-unfinished|\.trireme-restore",
            r"cluster-record\.(json|lock)|restored-encryption\.yaml|(upgrade-)?proxy-variables\.env",
        ],
        Place::Server => &[
            r"trireme-keys\.json|\.trireme-restore-store",
            r"backups/trireme-[0-9]{8}T[0-9]{6}Z-.+\.backup(\.new\.part)?",
            r"history/[^-]+-[0-9]+-[0-9]+\.history",
            r"images/[0-9a-f]{64}\.tar",
        ],
        Place::Agent => &[
            "pods/UID",
            r"containerd/io\.containerd\..+|tmpmounts",
            r"images/[0-9a-f]{64}\.tar|\.upload-.+|\..+\.unpacked",
            "logs/pods/.+_.+_UID",
            r"pki/kubelet-(client|server)\.(pem|next)",
        ],
        Place::Volumes => &["pvc-[0-9a-f-]+", r"\.(deleted-[0-9]+|removing)-pvc-UID"],
        Place::Runtime => &[
            r"containerd/io\.containerd\..+",
            r"containerd\.(sock|sock\.ttrpc|toml|pid|log|next)|certs\.d|pause",
            "running-pods",
            r"runc/k8s\.io",
            r"handlers/.+/k8s\.io",
            r"dns\.sock",
            r"cni/leases|net\.d",
        ],
        Place::Kubelet => &[
            "pods/UID",
            r"plugins/kubernetes\.io/csi/.+",
            r"plugins/.+/.+\.sock",
            r"plugins_registry|device-plugins|pod-resources/.+\.sock",
        ],
        Place::Logs => &["pods/.+_.+_UID", r"containers/.+_.+_.+-[0-9a-f]{64}\.log"],
    }
}

/// Returns the patterns of the directories that go once they are empty, innermost first.
pub fn directories(place: Place) -> &'static [&'static str] {
    match place {
        Place::Keys | Place::Volumes => &[],
        Place::Server => &["backups|history|images"],
        Place::Agent => &[
            "containerd-opt/bin|lib",
            "logs/pods",
            "containerd|containerd-opt|images|logs|pki|pods|volumes",
        ],
        Place::Runtime => &["handlers/.+", "containerd|runc|handlers|cni"],
        Place::Kubelet => &[
            r"plugins/kubernetes\.io/local-volume/mounts",
            r"plugins/kubernetes\.io/csi|local-volume",
            r"plugins/kubernetes\.io~.+/volumeDevices/.+",
            r"plugins/kubernetes\.io~.+/volumeDevices",
            "plugins/.+",
            "pods|plugins|plugins_registry|device-plugins|pod-resources",
        ],
        Place::Logs => &["pods|containers"],
    }
}

/// Lists the paths below `directory` that match `pattern`. It has a regular expression for each component.
pub fn matching(directory: &Path, pattern: &str) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = vec![directory.to_owned()];
    for component in pattern.split('/') {
        let names = Regex::new(&format!("^({})$", component.replace("UID", UID)))?;
        let below = found
            .iter()
            .map(|directory| having_name(directory, |name| names.is_match(name)));
        found = below.collect::<anyhow::Result<Vec<_>>>()?.concat();
    }
    Ok(found)
}

fn having_name(directory: &Path, is_known: impl Fn(&str) -> bool) -> anyhow::Result<Vec<PathBuf>> {
    let mut entries = files::entries(directory)?;
    entries.retain(|path| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| is_known(name.strip_suffix(DRAFT).unwrap_or(name)))
    });
    Ok(entries)
}
