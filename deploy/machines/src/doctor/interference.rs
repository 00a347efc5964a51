//! Checks the parts of a distribution that are known to break pods: AppArmor, SELinux and NetworkManager.
//! A part that isn't active has no finding.

use super::Subject;
use super::finding::{Check, Finding};
use super::programs::{find, output};
use crate::systemd;
use std::fs;

/// AppArmor 4 gives runc a profile. Containers then get its signals only if their own profile has this rule.
/// The rule is sought in containerd's binary, because distributions add it without a new version.
const SIGNAL_RULE: &[u8] = b"signal (receive) peer=runc";
/// The devices of the built-in pod network.
const DEVICES: [&str; 2] = ["interface-name:cni0", "interface-name:trireme-*"];

pub fn examine(subject: &Subject) -> Vec<Finding> {
    let Some(node) = &subject.node else {
        return Vec::new();
    };
    let read = |path: &str| fs::read_to_string(path).ok();
    let mut findings: Vec<_> = read("/sys/fs/selinux/enforce")
        .as_deref()
        .map(selinux)
        .into_iter()
        .collect();
    if node.runtime.container_runtime_endpoint.is_none()
        && read("/sys/module/apparmor/parameters/enabled").is_some_and(|enabled| enabled.trim() == "Y")
    {
        let profiles = read("/sys/kernel/security/apparmor/profiles");
        findings.push(apparmor(profiles.as_deref(), || {
            fs::read(find("containerd")?).ok()
        }));
    }
    if subject
        .network
        .as_ref()
        .is_none_or(|network| network.cni.is_built_in())
        && systemd::is_running()
        && output("systemctl", &["is-active", "--quiet", "NetworkManager"]).is_some()
    {
        findings.push(network_manager(
            output("NetworkManager", &["--print-config"]).as_deref(),
        ));
    }
    findings
}

fn selinux(enforce: &str) -> Finding {
    let check = Check("selinux");
    match enforce.trim() {
        "0" => check.ok("it is permissive"),
        _ => check.warning(
            "it is enforcing, which is tested only with Debian's policy; pods get labels only if the policy has container types",
            "on RHEL or Fedora, install container-selinux before the node's first start; `ausearch -m avc` lists denials",
        ),
    }
}

fn apparmor(profiles: Option<&str>, containerd: impl FnOnce() -> Option<Vec<u8>>) -> Finding {
    let check = Check("apparmor");
    let Some(profiles) = profiles else {
        return check.unknown("its profiles can't be read");
    };
    if !profiles.lines().any(|profile| profile.starts_with("runc (")) {
        return check.ok("runc has no profile");
    }
    match containerd().map(|binary| binary.windows(SIGNAL_RULE.len()).any(|part| part == SIGNAL_RULE)) {
        None => check.unknown("containerd's binary can't be read"),
        Some(true) => check.ok("containerd's profile lets runc stop containers"),
        Some(false) => check.warning(
            "containerd's profile blocks the signals of runc, so pods may never stop",
            "install containerd 1.7.16 or later, and reboot",
        ),
    }
}

fn network_manager(configuration: Option<&str>) -> Finding {
    let check = Check("nm-devices");
    let Some(configuration) = configuration else {
        return check.unknown("NetworkManager's configuration can't be read");
    };
    let lists = configuration
        .lines()
        .filter_map(|line| line.strip_prefix("unmanaged-devices="));
    let unmanaged: Vec<_> = lists
        .flat_map(|list| list.split([',', ';']))
        .map(str::trim)
        .collect();
    let covers = |pattern: &str, device: &str| {
        pattern
            .strip_suffix('*')
            .map_or(pattern == device, |prefix| device.starts_with(prefix))
    };
    if DEVICES
        .into_iter()
        .all(|device| unmanaged.iter().any(|&pattern| covers(pattern, device)))
    {
        return check.ok("NetworkManager leaves the pod network alone");
    }
    check.warning(
        "NetworkManager may take over the pod network's devices, and remove their routes",
        format!(
            "write the lines `[keyfile]` and `unmanaged-devices+={}` to /etc/NetworkManager/conf.d/trireme.conf, and \
             run `systemctl reload NetworkManager`",
            DEVICES.join(";")
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict;
    use super::{apparmor, network_manager, selinux};

    #[test]
    fn only_settings_that_can_break_pods_get_a_warning() {
        let confined = Some("crun (unconfined)\nrunc (unconfined)\n");
        let old = || Some(b"signal (receive) peer=unconfined,".to_vec());
        let new = || Some(b"\xff  signal (receive) peer=runc,".to_vec());
        let unmanaged = |list: &str| network_manager(Some(&format!("[keyfile]\nunmanaged-devices={list}\n")));
        for (finding, verdict) in [
            (apparmor(confined, old), Verdict::Warning),
            (apparmor(confined, new), Verdict::Ok),
            (apparmor(Some("lsb_release (enforce)"), old), Verdict::Ok),
            (apparmor(None, old), Verdict::Unknown),
            (selinux("1"), Verdict::Warning),
            (selinux("0"), Verdict::Ok),
            (unmanaged("interface-name:cni0"), Verdict::Warning),
            (
                unmanaged("interface-name:cni*;interface-name:trireme-*"),
                Verdict::Ok,
            ),
            (unmanaged("*,except:type:wifi"), Verdict::Ok),
            (network_manager(None), Verdict::Unknown),
        ] {
            assert_eq!(finding.verdict, verdict, "{finding}");
        }
    }
}
