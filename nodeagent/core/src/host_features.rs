//! What a node needs from its kernel and its `nft`: which features to try, what a failure means, and its remedy.

mod samples;
mod user_namespaces;

pub use samples::{sample_policy_rules, sample_service_rules};
pub use user_namespaces::user_namespace_remedy;

use crate::distribution::Distribution;
use std::io;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostFeature {
    ProcessHandles,
    Services,
    SessionAffinity,
    Policies,
    HostPorts,
    Conntrack,
    Veth,
    Bridge,
    Vxlan,
    WireGuard,
    Overlay,
}

/// How the pods of a node are connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodLinks {
    BuiltIn,
    Encrypted,
    Plugin,
}

/// The result of trying a feature. The text is the error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HostVerdict {
    Works,
    Fails(String),
    /// The attempt itself was prevented, which says nothing about the feature.
    Unknown(String),
}

impl HostFeature {
    /// The features of the network that a node uses.
    pub fn for_network(links: PodLinks) -> Vec<Self> {
        let all = [
            Self::Services,
            Self::SessionAffinity,
            Self::Policies,
            Self::Conntrack,
        ];
        let own: &[Self] = match links {
            PodLinks::BuiltIn => &[Self::HostPorts, Self::Veth, Self::Bridge, Self::Vxlan],
            PodLinks::Encrypted => &[Self::HostPorts, Self::Veth, Self::Bridge, Self::WireGuard],
            PodLinks::Plugin => &[],
        };
        [&all[..], own].concat()
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::ProcessHandles => "opening a pidfd",
            Self::Services => "loading the rules of Services",
            Self::SessionAffinity => "loading the rules of session affinity",
            Self::Policies => "loading the rules of NetworkPolicies",
            Self::HostPorts => "adding a host port with iptables",
            Self::Conntrack => "listing conntrack entries",
            Self::Veth => "creating a veth pair",
            Self::Bridge => "creating a bridge",
            Self::Vxlan => "creating a VXLAN device",
            Self::WireGuard => "creating a WireGuard device",
            Self::Overlay => "mounting an overlay in the data directory",
        }
    }

    /// What happens without the feature. `None` if the node can't work without it.
    pub fn loss(self, links: PodLinks) -> Option<&'static str> {
        match self {
            Self::Services if links == PodLinks::Plugin => {
                Some("the network plugin must replace the built-in service proxy and DNS")
            }
            Self::ProcessHandles | Self::Services | Self::Veth | Self::Bridge | Self::WireGuard => None,
            Self::SessionAffinity => Some("no Service may have session affinity"),
            Self::Policies => Some("the node can't enforce a NetworkPolicy"),
            Self::HostPorts => Some("pods with a hostPort don't start"),
            Self::Conntrack => Some("UDP clients stay with endpoints that are gone"),
            Self::Vxlan => Some("pods reach other nodes only over direct routes"),
            Self::Overlay => Some("each container gets a copy of its image"),
        }
    }

    /// Says how to get the feature, after an attempt has failed with `error`.
    pub fn remedy(self, error: &str, distribution: Distribution) -> String {
        let kernel = distribution.full_kernel();
        let modules = match self {
            Self::ProcessHandles => return "install Linux 5.10 or later".to_owned(),
            Self::Overlay => {
                return format!(
                    "put the data directory on ext4 or XFS; if `modprobe overlay` fails, {kernel}"
                );
            }
            // nft prefixes what the kernel rejects. Other errors are its own.
            Self::Services | Self::SessionAffinity | Self::Policies
                if !error.contains("Could not process rule") && !error.contains("Netlink socket") =>
            {
                return format!("get a newer nft: {}", distribution.installation(&["nftables"]));
            }
            Self::Services | Self::SessionAffinity | Self::Policies => {
                "the modules of nftables in Linux 5.10 or later"
            }
            Self::HostPorts => "the modules of iptables for NAT",
            Self::Conntrack => "the module nf_conntrack_netlink",
            Self::Veth => "the module veth",
            Self::Bridge => "the module bridge",
            Self::Vxlan => "the module vxlan",
            Self::WireGuard => "the module wireguard, or the program wireguard-go",
        };
        format!("this needs {modules}; {kernel}")
    }
}

impl HostVerdict {
    /// Judges an attempt. The errors of programs are known only by their text.
    pub fn from_result(result: io::Result<()>) -> Self {
        use io::ErrorKind::{InvalidInput, Other, Unsupported};
        const OBSTACLES: [&str; 8] = [
            "Operation not permitted",
            "Permission denied",
            "Cannot allocate memory",
            "No buffer space",
            "Message too long",
            "Too many open files",
            "xtables lock",
            "signal: ",
        ];
        let Err(error) = result else {
            return Self::Works;
        };
        let text = error.to_string();
        let is_prevented = OBSTACLES.iter().any(|obstacle| text.contains(obstacle));
        // Without nfnetlink, the socket fails with an error that has no kind.
        let is_refusal = matches!(error.kind(), Unsupported | InvalidInput | Other)
            || text.contains("Protocol not supported");
        if is_refusal && !is_prevented {
            Self::Fails(text)
        } else {
            Self::Unknown(text)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Distribution, HostFeature, HostVerdict, PodLinks};
    use std::io::{Error, ErrorKind};

    #[test]
    fn only_a_refusal_is_a_failure() {
        let nft_error = |text: &str| Error::other(format!("nft failed with {text}"));
        for (error, fails) in [
            // EOPNOTSUPP, for a kind of device that the kernel lacks, and ENOSYS.
            (Error::from_raw_os_error(95), true),
            (Error::from_raw_os_error(38), true),
            (nft_error("exit status: 1; Error: syntax error"), true),
            (
                nft_error("exit status: 1; Error: Could not process rule: Operation not permitted"),
                false,
            ),
            (nft_error("signal: 9 (SIGKILL)"), false),
            (ErrorKind::PermissionDenied.into(), false),
            (ErrorKind::NotFound.into(), false),
            (ErrorKind::TimedOut.into(), false),
        ] {
            let verdict = HostVerdict::from_result(Err(error));
            assert_eq!(matches!(verdict, HostVerdict::Fails(_)), fails, "{verdict:?}");
            assert_ne!(verdict, HostVerdict::Works);
        }
    }

    #[test]
    fn a_node_needs_only_what_its_network_uses() {
        use HostFeature::{Bridge, Services, Veth, WireGuard};
        let needed = |links| {
            let mut features = HostFeature::for_network(links);
            features.retain(|feature| feature.loss(links).is_none());
            features
        };
        assert_eq!(needed(PodLinks::BuiltIn), [Services, Veth, Bridge]);
        assert_eq!(needed(PodLinks::Encrypted), [Services, Veth, Bridge, WireGuard]);
        assert!(needed(PodLinks::Plugin).is_empty());
    }

    #[test]
    fn the_remedy_tells_an_old_nft_from_a_missing_module() {
        let remedy = |error| HostFeature::Services.remedy(error, Distribution::parse("ID=fedora", "6.8"));
        assert_eq!(
            remedy("Error: can not use variable sized data types (integer) in concat expressions"),
            "get a newer nft: dnf install nftables"
        );
        assert!(
            remedy("Error: Could not process rule: No such file or directory").contains("kernel-modules")
        );
    }
}
