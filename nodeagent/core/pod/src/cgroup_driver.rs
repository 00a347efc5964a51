//! The cgroup driver, which determines who creates the cgroups of pods and how they are named.
//!
//! Follows `CgroupName.ToSystemd` in kubelet `pkg/kubelet/cm/cgroup_manager_linux.go` (1.36).

use std::str::FromStr;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CgroupDriver {
    /// The agent and the runtime write to the cgroup file system.
    #[default]
    Cgroupfs,
    /// The agent and the runtime ask systemd to create slices and scopes.
    Systemd,
}

impl CgroupDriver {
    pub fn name(self) -> &'static str {
        match self {
            Self::Cgroupfs => "cgroupfs",
            Self::Systemd => "systemd",
        }
    }

    /// Returns the path in the cgroup file system of a group such as `/node/kubepods/pod1`.
    pub fn path(self, group: &str) -> String {
        if self == Self::Cgroupfs {
            return group.to_owned();
        }
        let ends = group.match_indices('/').skip(1).map(|(at, _)| at);
        let ancestors = ends.chain([group.len()]).map(|end| &group[..end]);
        ancestors
            .map(|group| format!("/{}", Self::slice(group)))
            .collect()
    }

    /// Returns the name of the systemd slice for a group.
    pub fn slice(group: &str) -> String {
        let name = group.trim_matches('/').replace('-', "_").replace('/', "-");
        format!("{name}.slice")
    }

    /// Extracts the pod's UID from the name of its cgroup directory.
    pub fn pod_of(self, dir: &str) -> Option<String> {
        match self {
            Self::Cgroupfs => dir.strip_prefix("pod").map(str::to_owned),
            Self::Systemd => {
                let (_, last) = dir.strip_suffix(".slice")?.rsplit_once('-')?;
                Some(last.strip_prefix("pod")?.replace('_', "-"))
            }
        }
    }
}

/// A name that no [`CgroupDriver`] has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected cgroupfs or systemd")]
pub struct UnknownCgroupDriver;

impl FromStr for CgroupDriver {
    type Err = UnknownCgroupDriver;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut all = [Self::Cgroupfs, Self::Systemd].into_iter();
        all.find(|driver| driver.name() == text)
            .ok_or(UnknownCgroupDriver)
    }
}

#[cfg(test)]
mod tests {
    use super::CgroupDriver::{Cgroupfs, Systemd};

    #[test]
    fn systemd_has_a_slice_for_each_level() {
        let group = "/kubepods/burstable/pod1234-abcd-5678-efgh";
        let last = "kubepods-burstable-pod1234_abcd_5678_efgh.slice";
        assert_eq!(
            Systemd.path(group),
            format!("/kubepods.slice/kubepods-burstable.slice/{last}")
        );
        assert_eq!(Cgroupfs.path(group), group);
        assert_eq!(Systemd.pod_of(last).as_deref(), Some("1234-abcd-5678-efgh"));
        assert_eq!(Systemd.pod_of("kubepods-burstable.slice"), None);
        assert_eq!(Cgroupfs.pod_of("burstable"), None);
    }
}
