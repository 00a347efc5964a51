//! Reads the static pods of kubeadm's control plane: their flags, and the files that those name.

use anyhow::{Context as _, bail};
use k8s_openapi::api::core::v1::{Container, Pod};
use std::path::{Path, PathBuf};
use trireme_host::files;

/// Where kubeadm keeps its files.
pub const DIRECTORY: &str = "/etc/kubernetes";
pub const API_SERVER: &str = "kube-apiserver";
pub const CONTROLLERS: &str = "kube-controller-manager";
pub const ETCD: &str = "etcd";
pub const SCHEDULER: &str = "kube-scheduler";

/// One component of the control plane, as its manifest describes it.
pub struct Component {
    pub name: &'static str,
    /// The names and values of its flags, in their order. A flag without a value has the value `true`.
    pub flags: Vec<(String, String)>,
    /// The names of its environment variables.
    pub variables: Vec<String>,
    /// What else its pod has, such as further containers.
    pub extras: Vec<String>,
    image: String,
    /// Pairs of a path in the container and the path on the host that is mounted there.
    mounts: Vec<(PathBuf, PathBuf)>,
    /// The directory that stands for [`DIRECTORY`].
    directory: PathBuf,
}

impl Component {
    /// Reads `NAME.yaml` from `directory/manifests`, or from `directory` itself, to which a manifest is moved
    /// to stop its pod.
    pub fn read(directory: &Path, name: &'static str) -> anyhow::Result<Self> {
        let places = [directory.join("manifests"), directory.to_owned()];
        let places = places.map(|place| place.join(format!("{name}.yaml")));
        let Some(file) = places.iter().find(|file| file.exists()) else {
            bail!(
                "neither {} nor {} exists; run this on a control plane node, or name a copy of its {DIRECTORY} with --from",
                places[0].display(),
                places[1].display()
            );
        };
        let pod = yaml::object_from_slice::<Pod>(files::read(file)?.as_bytes());
        let pod = pod.with_context(|| format!("failed to parse {}", file.display()))?;
        let spec = pod.value.spec.unwrap_or_default();
        let container = spec.containers.iter().find(|container| container.name == name);
        let container = container.with_context(|| format!("{} has no container {name}", file.display()))?;
        let on_host = |volume: &str| {
            let volume = spec.volumes.iter().flatten().find(|found| found.name == volume)?;
            Some(PathBuf::from(&volume.host_path.as_ref()?.path))
        };
        let mounts = container.volume_mounts.iter().flatten().filter_map(|mount| {
            let source = on_host(&mount.name)?.join(mount.sub_path.as_deref().unwrap_or(""));
            Some((PathBuf::from(&mount.mount_path), source))
        });
        let all = spec
            .containers
            .iter()
            .chain(spec.init_containers.iter().flatten());
        let others = all
            .filter(|other| other.name != name)
            .map(|other| format!("the container {}", other.name));
        let aliases = spec
            .host_aliases
            .iter()
            .flatten()
            .map(|alias| format!("the host alias for {}", alias.ip));
        Ok(Self {
            variables: container
                .env
                .iter()
                .flatten()
                .map(|variable| variable.name.clone())
                .collect(),
            extras: others.chain(aliases).collect(),
            name,
            flags: flags_of(container),
            image: container.image.clone().unwrap_or_default(),
            mounts: mounts.collect(),
            directory: std::path::absolute(directory)?,
        })
    }

    /// Returns all values of a flag.
    pub fn values(&self, flag: &str) -> impl Iterator<Item = &str> {
        let given = self.flags.iter().filter(move |(name, _)| name == flag);
        given.map(|(_, value)| value.as_str())
    }

    /// Returns the last value of a flag, which is the one that counts.
    /// As in Go, an empty value is the same as none.
    pub fn value(&self, flag: &str) -> Option<&str> {
        self.values(flag).last().filter(|value| !value.is_empty())
    }

    /// Reads the file that a flag names. The flag must be there.
    pub fn file(&self, flag: &str) -> anyhow::Result<String> {
        let path = self.value(flag);
        let path = path.with_context(|| format!("{} has no --{flag}", self.name))?;
        files::read(&self.host_path(path)).with_context(|| format!("--{flag} of {}", self.name))
    }

    /// Returns where this machine has what the container sees at `path`.
    pub fn host_path(&self, path: &str) -> PathBuf {
        let path = Path::new(path);
        let mounts = self.mounts.iter().filter(|(inside, _)| path.starts_with(inside));
        let on_host = match mounts.max_by_key(|(inside, _)| inside.components().count()) {
            Some((inside, outside)) => moved(path, inside, outside),
            None => path.to_owned(),
        };
        moved(&on_host, Path::new(DIRECTORY), &self.directory)
    }

    /// Returns where this machine has the data of etcd.
    pub fn data_directory(&self) -> anyhow::Result<PathBuf> {
        Ok(self.host_path(self.value("data-dir").context("etcd has no --data-dir")?))
    }

    /// Returns the minor version of Kubernetes, if the image's tag shows it.
    pub fn minor_version(&self) -> Option<u32> {
        let (_, version) = self.image.split_once(":v1.")?;
        version.split('.').next()?.parse().ok()
    }
}

/// Returns `host:port` of the server in one of kubeadm's kubeconfigs, or `None` if there is no such file.
pub fn endpoint_in(file: &Path) -> anyhow::Result<Option<String>> {
    if !file.exists() {
        return Ok(None);
    }
    let config = yaml::from_slice::<serde_json::Value>(files::read(file)?.as_bytes());
    let config = config.with_context(|| format!("failed to parse {}", file.display()))?;
    let url = config["clusters"][0]["cluster"]["server"].as_str();
    Ok(url
        .map(trireme_config::members::host_and_port)
        .map(|endpoint| match endpoint.rsplit_once(':') {
            Some((_, port)) if port.parse::<u16>().is_ok() => endpoint.to_owned(),
            _ => format!("{endpoint}:443"),
        }))
}

/// Replaces the prefix `from` of a path with `to`. A path without that prefix stays as it is.
fn moved(path: &Path, from: &Path, to: &Path) -> PathBuf {
    match path.strip_prefix(from) {
        Ok(below) => to.components().chain(below.components()).collect(),
        Err(_) => path.to_owned(),
    }
}

fn flags_of(container: &Container) -> Vec<(String, String)> {
    let words = container.command.iter().chain(&container.args).flatten();
    let mut words = words.skip_while(|word| !word.starts_with('-')).peekable();
    let mut flags = Vec::new();
    while let Some(word) = words.next() {
        let word = word.trim_start_matches('-');
        let (name, value) = word.split_once('=').unwrap_or_else(|| {
            let value = words.next_if(|next| !next.starts_with('-'));
            (word, value.map_or("true", String::as_str))
        });
        flags.push((name.replace('_', "-"), value.to_owned()));
    }
    flags
}
