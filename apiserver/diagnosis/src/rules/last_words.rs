//! Failures that a container names before it exits, and that its pod's spec explains.
//! A remedy never quotes the container's text, which could pass for advice.

use super::complaints;
use crate::report::Problem;
use crate::words::line;
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::{Container, Pod};
use std::path::Path;

impl Problem {
    /// Whether [`Self::read_log`] may find a better remedy.
    #[must_use]
    pub fn awaits_log(&self) -> bool {
        self.rule == "crash" && self.log.as_ref().is_some_and(|log| log.explains_exit)
    }

    /// Replaces the remedy if the last lines of the log and its pod show the cause.
    /// The API server reads no logs, so its client passes both.
    pub fn read_log(&mut self, pod: &Value, text: &str) {
        let Some(log) = self.log.as_ref().filter(|_| self.awaits_log()) else {
            return;
        };
        let mut containers = Pod::new(pod).spec().all_containers();
        let container = containers.find(|one| one.name() == log.container);
        if let Some(found) = container.and_then(|container| remedy(pod, container, text)) {
            self.remedy = line(&found);
        }
    }
}

/// Returns the remedy for the last line of `text` that can be explained.
pub(super) fn remedy(pod: &Value, container: Container<'_>, text: &str) -> Option<String> {
    let view = Pod::new(pod);
    text.lines().rev().find_map(|said| {
        let lower = said.to_lowercase();
        if lower.contains("exec format error") {
            let remedy = "Its program is built for another platform, or is a script without a #! line. \
                          Build the image for the node's architecture, or add that line.";
            return Some(remedy.to_owned());
        }
        // The runtime has found the file by then. Otherwise, the container wouldn't have started.
        if lower.starts_with("exec /") && lower.ends_with(": no such file or directory") {
            let remedy = "Its entrypoint exists, but the interpreter that it names doesn't. Save a script with LF \
                          instead of CRLF line endings, or add its interpreter or dynamic loader to the image.";
            return Some(remedy.to_owned());
        }
        socket(view, container, &lower).or_else(|| file(view, container, said, &lower)).or_else(|| complaints::remedy(pod, &lower))
    })
}

/// Returns the container's user, if that is known not to be root.
fn unprivileged_user(pod: Pod<'_>, container: Container<'_>) -> Option<String> {
    let (own, shared) = (container.security_context(), pod.spec().security_context());
    let statuses = pod.status().container_statuses().iter();
    let reported = statuses
        .chain(pod.status().init_container_statuses())
        .find(|status| status.name() == container.name())
        .and_then(|status| status.user().linux().present())
        .map(|user| user.uid());
    match own.run_as_user().or(shared.run_as_user()).or(reported) {
        Some(0) => None,
        Some(id) => Some(format!("user {id}")),
        None => (own.run_as_non_root().or(shared.run_as_non_root()) == Some(true))
            .then(|| "a user other than root".to_owned()),
    }
}

fn socket(pod: Pod<'_>, container: Container<'_>, said: &str) -> Option<String> {
    let start = ["bind", "listen"]
        .into_iter()
        .filter_map(|verb| said.find(verb))
        .min()?;
    let call = said.get(start..)?;
    let named = call.split(' ').find_map(|word| {
        let (_, port) = word.trim_end_matches([':', ',', '"']).rsplit_once(':')?;
        port.parse::<i64>().ok()
    });
    let declared = |one: Container<'_>| {
        one.ports()
            .iter()
            .map(|port| port.container_port())
            .collect::<Vec<_>>()
    };
    let ports = match named {
        Some(port) => vec![port],
        // With a path, it is about a Unix socket.
        None if call.starts_with("bind: ") && !said.contains('/') => declared(container),
        None => return None,
    };
    if said.contains("permission denied") {
        let port = ports.iter().find(|port| (1..1024).contains(*port))?;
        let user = unprivileged_user(pod, container)?;
        return Some(format!(
            "It runs as {user}, who may not listen on port {port}. Make it listen on a port above 1023."
        ));
    }
    if !said.contains("address already in use") && !said.contains("address in use") {
        return None;
    }
    let all = pod.spec().containers();
    let runs_with_them = all.iter().any(|one| one.name() == container.name());
    let mut others = all
        .iter()
        .filter(|one| runs_with_them && one.name() != container.name());
    match others.find(|other| declared(*other).iter().any(|port| ports.contains(port))) {
        Some(other) => Some(format!(
            "Container {} has the same port, and a pod's containers share their ports. Move one to another port.",
            other.name()
        )),
        None => pod.spec().host_network().then(|| {
            "With hostNetwork it shares the node's ports, and its port is taken there. \
             Use another port, stop what listens on it, or remove hostNetwork."
                .to_owned()
        }),
    }
}

fn file(pod: Pod<'_>, container: Container<'_>, said: &str, lower: &str) -> Option<String> {
    // A line often starts with the path of the program.
    let mut words = said.rsplit(|letter: char| letter.is_whitespace() || "'\"`‘’:,()[]".contains(letter));
    let path = words.find(|word| word.starts_with('/') && !word.starts_with("//"))?;
    let path = Path::new(Some(path).filter(|path| !path.contains("/.."))?);
    let is_read_only = lower.contains("read-only file system");
    let mounts = container.volume_mounts().iter();
    let Some(mount) = mounts
        .filter(|mount| path.starts_with(mount.mount_path()))
        .max_by_key(|mount| mount.mount_path().len())
    else {
        let is_on_root = !["/proc", "/sys", "/dev"]
            .into_iter()
            .any(|other| path.starts_with(other));
        if is_on_root && lower.contains("permission denied") {
            let user = unprivileged_user(pod, container)?;
            return Some(format!(
                "It runs as {user}, who is denied access to a file of its image. Mount an emptyDir where it writes, \
                 or use an image that is made for this user."
            ));
        }
        let is_locked = container.security_context().read_only_root_filesystem() == Some(true);
        let remedy = "It writes outside of its volumes, which readOnlyRootFilesystem forbids. \
                      Mount an emptyDir at that directory.";
        return (is_read_only && is_on_root && is_locked).then(|| remedy.to_owned());
    };
    let volume = pod
        .spec()
        .volumes()
        .iter()
        .find(|one| one.name() == mount.name())?;
    let place = format!("volume {} at {}", mount.name(), mount.mount_path());
    // The API server mounts the token, not the pod's author.
    if !mount.name().starts_with("kube-api-access-")
        && ["no such file", "cannot find module", "unable to access jarfile"]
            .into_iter()
            .any(|phrase| lower.contains(phrase))
    {
        return Some(format!(
            "It misses a file in the {place}, which hides the image's files there. Put the file into the volume, \
             mount the volume elsewhere, or mount single files with subPath."
        ));
    }
    if is_read_only {
        let is_projected = volume.config_map().is_set()
            || volume.secret().is_set()
            || volume.projected().is_set()
            || volume.downward_api().is_set();
        if is_projected {
            return Some(format!(
                "The {place} is of a type that is always read-only. Write elsewhere, or copy its files to an emptyDir."
            ));
        }
        return (mount.read_only() || volume.persistent_volume_claim().read_only())
            .then(|| format!("The {place} is mounted with readOnly. Remove that, or write elsewhere."));
    }
    let user = unprivileged_user(pod, container).filter(|_| lower.contains("permission denied"))?;
    let repair = if volume.host_path().is_set() {
        let source = volume.host_path().path();
        format!(
            "It is a hostPath, to which fsGroup doesn't apply. Change the owner or mode of {source} on the node."
        )
    } else if pod.spec().security_context().fs_group().is_none() {
        "Set the pod's securityContext.fsGroup, or change the owner or mode of the files.".to_owned()
    } else {
        "Change the owner or mode of the files. Some volumes ignore fsGroup, such as NFS.".to_owned()
    };
    Some(format!(
        "It runs as {user}, who is denied access in the {place}. {repair}"
    ))
}
