//! The variables and the files of the user that commands find without a flag.

use crate::record::{INSIDE, Sandbox};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Variables that name programs, libraries or directories of this machine.
const CLIENT_ONLY: [&str; 7] = [
    "PATH",
    "SHELL",
    "TMPDIR",
    "LD_LIBRARY_PATH",
    "LD_PRELOAD",
    "LOCPATH",
    "XDG_RUNTIME_DIR",
];
/// The variables from which [`kubeconfigs`] and [`defaults`] follow.
pub(crate) const LOCATIONS: [&str; 4] = ["KUBECONFIG", "HOME", "SUDO_HOME", "XDG_CONFIG_HOME"];

pub(crate) type Variables = BTreeMap<OsString, OsString>;

/// Returns the variables of a command in the container. `sudo_home` is the home of the user who invoked sudo.
pub(crate) fn variables(sandbox: &Sandbox, sudo_home: Option<&Path>) -> BTreeMap<OsString, OsString> {
    let record = &sandbox.record;
    let is_foreign = |name: &OsString| {
        CLIENT_ONLY.iter().any(|own| name == own)
            || (sudo_home.is_none() && name.as_encoded_bytes().starts_with(b"SUDO_"))
    };
    let mut variables: Variables = std::env::vars_os()
        .filter(|(name, _)| !is_foreign(name))
        .collect();
    let mut set = |name: &str, value: OsString| variables.insert(name.into(), value);
    // The image's /etc/passwd doesn't know the user.
    if let Some(home) = sudo_home.map(Path::to_owned).or_else(std::env::home_dir) {
        set("SUDO_HOME", home.into());
    }
    // Under an engine that runs as root, a new kubeconfig must belong to the user, as it does with sudo.
    if let Some((user, group)) = record.owner.filter(|(user, _)| *user != 0) {
        set("SUDO_UID", user.to_string().into());
        set("SUDO_GID", group.to_string().into());
    }
    set(INSIDE, format!("127.0.0.1:{}", record.api_port).into());
    // With this variable, containerd and the agent don't try to load AppArmor profiles.
    set("container", "trireme".into());
    variables
}

/// Returns the kubeconfig files that commands change: the first, and under sudo both.
pub(crate) fn changed_kubeconfigs(sudo_home: Option<&Path>) -> Vec<PathBuf> {
    let mut files = kubeconfigs(sudo_home);
    if std::env::var_os("KUBECONFIG").is_some_and(|files| !files.is_empty()) {
        files.truncate(1);
    }
    files
}

/// Returns the kubeconfig files that commands read.
pub(crate) fn kubeconfigs(sudo_home: Option<&Path>) -> Vec<PathBuf> {
    let named = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let mut files: Vec<_> = std::env::split_paths(&named)
        .filter(|path| *path != Path::new(""))
        .collect();
    if files.is_empty() {
        let homes = sudo_home
            .map(Path::to_owned)
            .into_iter()
            .chain(std::env::home_dir());
        files.extend(homes.map(|home| home.join(".kube/config")));
    }
    files
}

/// Returns the file of `trireme profile defaults`.
pub(crate) fn defaults() -> Option<PathBuf> {
    let named = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
    let named = named.filter(|directory| directory != Path::new(""));
    let directory = named.or_else(|| Some(std::env::home_dir()?.join(".config")))?;
    Some(directory.join("trireme/up.yaml"))
}
