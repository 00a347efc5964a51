//! Tries what a node will ask of its machine, with the agent's own rules and calls.
//!
//! The trials run on threads with their own network or mount namespace, which ends with them. The kernel keeps
//! the modules that it has loaded for them.
//!
//! A machine is tried, and not compared with version numbers, because distributions backport features and omit modules.

use netlink::{Change, Kernel, LinkKind, Mac};
pub use nodeagent_core::{Distribution, HostFeature, HostVerdict, PodLinks};
use nodeagent_core::{Family, OVERLAY_ID, OVERLAY_PORT, sample_policy_rules, sample_service_rules};
use nodeagent_server_host::host::network::tools;
use nodeagent_server_host::programs;
use nodeagent_server_network::nftables::{Nft, RulesetSink as _};
use nodeagent_server_runtime::containerd::snapshotter::refuses_overlay;
use rustix::mount::{MountPropagationFlags, mount_change};
use rustix::process::{PidfdFlags, getpid, pidfd_open};
use rustix::thread::UnshareFlags;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, io, thread};

/// A machine that is only busy ends a trial within this time.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A rule with the matches and the target of the CNI plugin `portmap`.
const HOST_PORT: &str = "iptables --wait 5 -t nat -A PREROUTING -p tcp -m addrtype --dst-type LOCAL \
    -m multiport --dports 80 -m comment --comment trial -j DNAT --to-destination 192.0.2.2:80";

/// The node that a machine is going to run.
#[derive(Debug, Clone)]
pub struct PlannedNode {
    pub links: PodLinks,
    pub is_dual_stack: bool,
    /// The directory of the agent's own containerd, which needn't exist yet.
    pub images: Option<PathBuf>,
}

/// Returns this machine's distribution.
pub fn distribution() -> Distribution {
    let release =
        fs::read_to_string("/etc/os-release").or_else(|_| fs::read_to_string("/usr/lib/os-release"));
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease");
    Distribution::parse(&release.unwrap_or_default(), &kernel.unwrap_or_default())
}

/// Says how to get user namespaces on this machine.
pub fn user_namespace_remedy() -> String {
    let restriction = fs::read_to_string("/proc/sys/kernel/apparmor_restrict_unprivileged_userns");
    let program = std::env::current_exe().unwrap_or_default();
    nodeagent_core::user_namespace_remedy(&restriction.unwrap_or_default(), &program)
}

/// Tries what every machine needs, and what `node` uses.
pub fn run(node: Option<&PlannedNode>) -> Vec<(HostFeature, HostVerdict)> {
    let mut features = vec![HostFeature::ProcessHandles];
    let Some(node) = node else {
        return vec![(features[0], HostVerdict::from_result(open_pidfd()))];
    };
    features.extend(HostFeature::for_network(node.links));
    features.extend(node.images.as_ref().map(|_| HostFeature::Overlay));
    if programs::find("wireguard-go").is_some() {
        features.retain(|feature| *feature != HostFeature::WireGuard);
    }
    // Each verdict is sent at once, so that a trial that hangs doesn't hide the earlier ones.
    let (sender, verdicts) = mpsc::sync_channel(features.len());
    let (node, tried) = (node.clone(), features.clone());
    let _silent_if_it_fails = thread::Builder::new().spawn(move || {
        let runtime = enter_scratch_namespaces()
            .and_then(|()| tokio::runtime::Builder::new_current_thread().enable_all().build());
        for feature in tried {
            let verdict = match &runtime {
                _ if feature == HostFeature::ProcessHandles => HostVerdict::from_result(open_pidfd()),
                Ok(runtime) => HostVerdict::from_result(runtime.block_on(attempt(feature, &node))),
                Err(error) => HostVerdict::Unknown(format!("it needs root and new namespaces: {error}")),
            };
            if sender.send(verdict).is_err() {
                return;
            }
        }
    });
    let silence = HostVerdict::Unknown("the trial didn't end".to_owned());
    let verdicts = std::iter::from_fn(|| verdicts.recv_timeout(TIMEOUT).ok());
    features
        .into_iter()
        .zip(verdicts.chain(std::iter::repeat(silence)))
        .collect()
}

/// Moves this thread, and the threads and programs that it starts, into new namespaces.
fn enter_scratch_namespaces() -> io::Result<()> {
    // It is deprecated because of the flag `FILES`.
    #[allow(deprecated)]
    rustix::thread::unshare(UnshareFlags::NEWNET | UnshareFlags::NEWNS)?;
    Ok(mount_change(
        "/",
        MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
    )?)
}

async fn attempt(feature: HostFeature, node: &PlannedNode) -> io::Result<()> {
    let families: &[Family] = if node.is_dual_stack {
        &Family::ALL
    } else {
        &[Family::V4]
    };
    let nft = Nft::default();
    let services = |affinity| sample_service_rules(families, nft.dns_redirect(), affinity);
    match feature {
        HostFeature::ProcessHandles => open_pidfd(),
        HostFeature::Services => nft.apply(&services("None")).await,
        HostFeature::SessionAffinity => nft.apply(&services("ClientIP")).await,
        HostFeature::Policies => nft.apply(&sample_policy_rules(families)).await,
        HostFeature::HostPorts => tools::read(HOST_PORT).await.map(drop),
        HostFeature::Conntrack => nft.udp_flows(Family::V4).await.map(drop),
        HostFeature::Veth => add_link("pair", LinkKind::Veth),
        HostFeature::Bridge => add_link("switch", LinkKind::Bridge),
        HostFeature::WireGuard => add_link("tunnel", LinkKind::WireGuard),
        HostFeature::Vxlan => {
            let kind = LinkKind::Vxlan {
                mac: Mac([2, 0, 0, 0, 0, 1]),
                id: OVERLAY_ID,
                port: OVERLAY_PORT,
                local: Ipv4Addr::new(192, 0, 2, 1),
            };
            add_link("overlay", kind)
        }
        HostFeature::Overlay => node.images.as_deref().map_or(Ok(()), mount_overlay),
    }
}

fn open_pidfd() -> io::Result<()> {
    Ok(pidfd_open(getpid(), PidfdFlags::empty()).map(drop)?)
}

fn add_link(name: &str, kind: LinkKind) -> io::Result<()> {
    let change = Change::AddLink(name.to_owned(), kind);
    Kernel::call_blocking(TIMEOUT, move |kernel| {
        kernel.apply_each(&[change])?.into_iter().collect()
    })
}

fn mount_overlay(directory: &Path) -> io::Result<()> {
    let existing = directory.ancestors().find(|path| path.exists());
    let scratch = tempfile::tempdir_in(existing.unwrap_or(Path::new(".")))?;
    if refuses_overlay(&scratch.path().join("trial"))? {
        return Err(io::Error::other("the kernel refuses it"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{HostFeature, HostVerdict, PlannedNode, PodLinks, fs, run};
    use std::process::Command;

    #[test]
    fn as_root_all_trials_pass_without_a_trace_and_an_overlay_on_an_overlay_fails() {
        let directory = tempfile::tempdir().unwrap();
        let shell = |script: &str| {
            let output = Command::new("sh")
                .args(["-ec", script])
                .arg(directory.path())
                .output()
                .unwrap();
            assert!(output.status.success(), "{output:?}");
            output.stdout
        };
        super::enter_scratch_namespaces().unwrap();
        shell(
            "mount -t tmpfs none $0; cd $0; mkdir l u w plain overlay; mount --make-shared $0; \
             mount -t overlay none -o lowerdir=l,upperdir=u,workdir=w overlay",
        );
        let traces = || shell("ip link; nft list ruleset; iptables-save; grep $0 /proc/self/mounts");
        let before = traces();
        let failures = |name: &str| {
            let mut verdicts = run(Some(&PlannedNode {
                links: PodLinks::BuiltIn,
                is_dual_stack: true,
                images: Some(directory.path().join(name).join("agent/containerd")),
            }));
            assert_eq!(verdicts.len(), 10);
            assert_eq!(fs::read_dir(directory.path().join(name)).unwrap().count(), 0);
            verdicts.retain(|(_, verdict)| *verdict != HostVerdict::Works);
            verdicts
        };
        assert_eq!(failures("plain"), []);
        std::assert_matches!(
            failures("overlay")[..],
            [(HostFeature::Overlay, HostVerdict::Fails(_))]
        );
        assert_eq!(traces(), before);
        shell("umount --lazy $0");
    }
}
