//! Removes Trireme's own files from a machine, and no others.
//! What is behind a link or a mount inside a directory stays.

use crate::ownership::{Ownership, Place, names};
use anyhow::Context as _;
use disk::{is_mount_point, mounts};
use std::path::{Path, PathBuf};
use trireme_host::files;

const LOCAL_VOLUMES: &str = "volumes/kubernetes.io~local-volume";
/// Where persistent volumes are mounted, below the directory of a pod or of a CSI driver.
const MOUNT_POINTS: [&str; 3] = [
    r"volumes/kubernetes\.io~csi/.+/mount",
    r"volumes/kubernetes\.io~(nfs|local-volume)/.+",
    ".+/globalmount",
];

/// Removes our files in a place, and then the directories that are empty.
pub fn clear(ownership: &Ownership, place: Place) -> anyhow::Result<()> {
    let top = ownership.directory(place);
    let own = ownership.own(place)?;
    if matches!(place, Place::Kubelet | Place::Runtime | Place::Agent) {
        unmount_pods(&own)?;
        unmount_devices(&ownership.directory(Place::Kubelet), &own)?;
    }
    match place {
        Place::Server if ownership.owns_store() => kvstore_server::remove_store(&top)
            .with_context(|| format!("failed to remove the store in {}", top.display()))?,
        Place::Agent => mounts::unmount_from_itself(&top.join("pods"))?,
        Place::Kubelet
            if names::matching(&top, "pods/UID")?
                .iter()
                .all(|pod| own.contains(pod)) =>
        {
            mounts::unmount_from_itself(&top)?;
        }
        _ => {}
    }
    for path in &own {
        // The logs of containers are the only links that Trireme creates.
        let checked = if place == Place::Logs && path.is_symlink() {
            path.parent().unwrap_or(path)
        } else {
            path
        };
        if !is_elsewhere(&top, checked)? && mounts::below(path)?.is_empty() && !has_volume_data(place, path)?
        {
            files::remove_tree(path)?;
        }
    }
    for pattern in names::directories(place) {
        for directory in names::matching(&top, pattern)? {
            remove_if_empty(&directory);
        }
    }
    if place != Place::Logs {
        remove_if_empty(&top);
    }
    Ok(())
}

pub fn remove_if_empty(directory: &Path) {
    let _is_in_use = std::fs::remove_dir(directory);
}

/// Lists what is left in the places.
pub fn kept(ownership: &Ownership, places: &[Place]) -> anyhow::Result<Vec<PathBuf>> {
    let mut kept = Vec::new();
    for place in places.iter().filter(|place| **place != Place::Logs) {
        kept.extend(files::entries(&ownership.directory(*place))?);
    }
    kept.retain(|path| !path.ends_with("lost+found"));
    kept.sort();
    kept.dedup();
    Ok(kept)
}

/// Unmounts what the agent and the runtime have mounted inside their trees.
/// A mount on such a tree is the user's.
fn unmount_pods(own: &[PathBuf]) -> anyhow::Result<()> {
    for tree in own.iter().filter(|tree| !tree.is_symlink()) {
        files::entries(tree)?
            .iter()
            .try_for_each(|entry| mounts::unmount_below(entry))?;
    }
    Ok(())
}

/// Unmounts the block devices behind the local volumes of our pods.
fn unmount_devices(kubelet: &Path, own: &[PathBuf]) -> anyhow::Result<()> {
    let devices = kubelet.join("plugins/kubernetes.io/local-volume/mounts");
    for tree in own {
        let volumes = files::entries(&tree.join(LOCAL_VOLUMES))?;
        for name in volumes.iter().filter_map(|volume| volume.file_name()) {
            mounts::unmount_below(&devices.join(name))?;
            remove_if_empty(&devices.join(name));
        }
    }
    for map in names::matching(kubelet, r"plugins/kubernetes\.io~.+/volumeDevices/.+/UID")? {
        if own.iter().any(|tree| tree.file_name() == map.file_name()) {
            mounts::unmount_below(&map)?;
            if map.is_file() && map.metadata()?.len() == 0 {
                std::fs::remove_file(&map)?;
            }
        }
    }
    Ok(())
}

/// Whether the way from `top` to `path` has a link or a mount.
fn is_elsewhere(top: &Path, path: &Path) -> anyhow::Result<bool> {
    for step in path.ancestors().take_while(|step| *step != top) {
        if step.is_symlink() || is_mount_point(step)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a volume's mount point has files after it was unmounted.
/// A pod wrote them while the mount was missing.
fn has_volume_data(place: Place, tree: &Path) -> anyhow::Result<bool> {
    for pattern in MOUNT_POINTS
        .iter()
        .filter(|_| matches!(place, Place::Kubelet | Place::Agent))
    {
        if !names::matching(tree, &format!("{pattern}/.+"))?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::clear;
    use crate::ownership::{Ownership, Place};
    use std::path::Path;
    use trireme_config::machine::{Directories, Part};
    use trireme_config::pki::Pki;
    use trireme_host::command::run;

    const POD: &str = "pods/1a46f004-2852-4c39-9db7-3a0ce851f84f";

    /// All flags name one directory.
    fn shared(top: &Path) -> Directories {
        Directories {
            pki: top.into(),
            server_data: top.into(),
            agent_data: top.into(),
            agent_run: top.into(),
        }
    }

    fn create(top: &Path, names: &str) {
        for path in names.split_whitespace().map(|name| top.join(name)) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "content").unwrap();
        }
    }

    fn shell(top: &Path, script: &str) -> String {
        run(
            "sh",
            &["-ec", &format!("cd \"$0\"; {script}"), &top.to_string_lossy()],
        )
        .unwrap()
    }

    /// Returns the files that are left.
    fn leave(top: &Path) -> String {
        let ownership = Ownership::load(&shared(top)).unwrap();
        for place in [
            Place::Runtime,
            Place::Agent,
            Place::Volumes,
            Place::Server,
            Place::Keys,
        ] {
            clear(&ownership, place).unwrap();
        }
        shell(top, "find . -type f -printf '%P\\n' | LC_ALL=C sort | xargs")
            .trim()
            .to_owned()
    }

    #[test]
    fn without_claims_only_our_names_go() {
        let top = tempfile::tempdir().unwrap();
        let theirs =
            "ca.crt ca.key history/1914 images/cat.tar logs/mail pki/web.pem postgres/data volumes/db/rows";
        create(top.path(), theirs);
        create(
            top.path(),
            "CURRENT 000007.sst admin.key history/a-1-2.history pki/kubelet-client.pem servers",
        );
        create(
            top.path(),
            &format!(
                "{POD}/etc-hosts volumes/pvc-1/rows volumes/.deleted-7-pvc-{:032}/rows containerd.toml",
                2
            ),
        );
        assert_eq!(leave(top.path()), theirs);
    }

    #[test]
    fn without_claims_an_older_ca_stays_and_the_other_keys_can_be_copied() {
        let top = tempfile::tempdir().unwrap();
        let top = top.path();
        let time = |seconds: i64| jiff::Timestamp::from_second(1_800_000_000 + seconds).unwrap();
        let generate = |now| {
            Pki::new(top)
                .ensure(&[], &support::Random::from_os(), now)
                .unwrap()
        };
        create(top, "notes");
        generate(time(0));
        assert_eq!(leave(top), "notes");

        generate(time(0));
        shell(top, "find . -type f ! -name 'ca.*' -delete");
        generate(time(60));
        Ownership::load(&shared(top))
            .unwrap()
            .copy_unproven_keys(time(0))
            .unwrap();
        assert_eq!(
            leave(top).replace("replaced-20270115T080000.000Z", "copy"),
            "ca.crt ca.key copy/sa.key copy/sa.pub copy/store-ca.crt copy/store-ca.key"
        );
    }

    #[test]
    fn what_had_our_names_before_stays() {
        let top = tempfile::tempdir().unwrap();
        let theirs = "admin.conf containerd/io.containerd.content/blob";
        create(top.path(), theirs);
        for _attempt in 0..2 {
            Ownership::survey(&shared(top.path()), &[Part::Server, Part::Agent])
                .unwrap()
                .save()
                .unwrap();
            create(top.path(), "admin.key CURRENT");
        }
        assert_eq!(leave(top.path()), format!("{theirs} foreign-files.json"));
    }

    #[test]
    fn a_directory_in_which_the_agent_would_destroy_files_is_refused() {
        let top = tempfile::tempdir().unwrap();
        create(top.path(), "pods/episode.mp3");
        let error = Ownership::survey(&shared(top.path()), &[Part::Agent])
            .err()
            .unwrap();
        assert!(error.to_string().contains("pods/episode.mp3"), "{error}");
    }

    #[test]
    fn as_root_local_volumes_are_unmounted_but_not_those_of_a_kubelet() {
        let top = tempfile::tempdir().unwrap();
        let top = top.path();
        let local = "volumes/kubernetes.io~local-volume";
        let theirs = format!("{POD}0");
        let devices = "plugins/kubernetes.io/local-volume/mounts";
        create(
            top,
            &format!("disk/rows {theirs}/plugins/ready {theirs}/{local}/b/rows"),
        );
        let points = format!("{devices}/a {devices}/b {POD}/{local}/a");
        shell(
            top,
            &format!("for point in {points}; do mkdir -p $point; mount --bind disk $point; done"),
        );
        let map = POD.replace("pods", "plugins/kubernetes.io~local-volume/volumeDevices/c");
        let own = super::names::find(Place::Kubelet, top).unwrap();
        shell(top, &format!("mkdir -p {map}; mount --bind disk {map}"));
        super::unmount_pods(&own).unwrap();
        super::unmount_devices(top, &own).unwrap();
        let left = disk::mounts::below(top).unwrap();
        disk::mounts::unmount_below(top).unwrap();
        assert_eq!(own, [top.join(POD)]);
        assert_eq!(left, [top.join(devices).join("b")]);
        assert!(!super::has_volume_data(Place::Kubelet, &own[0]).unwrap());
        create(&own[0], &format!("{local}/a/rows"));
        assert!(super::has_volume_data(Place::Kubelet, &own[0]).unwrap());
    }

    /// The mounts are shared, as under systemd.
    #[test]
    fn as_root_the_mounts_of_pods_go_and_those_of_the_user_stay() {
        let top = tempfile::tempdir().unwrap();
        create(top.path(), "disk/io.containerd.content/blob");
        shell(
            top.path(),
            &format!(
                "mount --bind --make-shared \"$0\" \"$0\"; cd \"$0\"; mkdir -p {POD}/volumes/v volumes/pvc-1; ln -s disk containerd; \
             mount --rbind --make-rshared pods pods; mount --bind disk {POD}/volumes/v; mount --bind disk volumes/pvc-1"
            ),
        );
        let left = leave(top.path());
        let has_pods = top.path().join("pods").exists();
        disk::mounts::unmount_below(top.path()).unwrap();
        assert_eq!(
            left,
            "disk/io.containerd.content/blob volumes/pvc-1/io.containerd.content/blob"
        );
        assert!(!has_pods);
    }
}
