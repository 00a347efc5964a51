//! Which of upstream's tests each suite runs, and on which cluster.

use anyhow::ensure;
use clap::ValueEnum;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Suite {
    /// All conformance tests, with the serial ones
    Conformance,
    /// The other quick tests of default features
    BeyondConformance,
    /// Slow and serial tests, and those of volumes, devices and load balancers
    SlowAndStorage,
    /// The calls that a CSI driver gets, and what follows from its responses
    CsiMock,
}

/// One run of ginkgo. A test must match the labels and one of the focus patterns, and none of the
/// skipped ones.
pub struct Part {
    pub name: &'static str,
    pub is_serial: bool,
    labels: &'static str,
    focus: &'static [&'static str],
    skip: &'static [&'static str],
}

/// Describes the default StorageClass to upstream's tests of drivers.
pub const STORAGE_DRIVER: &str = "\
StorageClass: {FromExistingClassName: standard}
DriverInfo:
  Name: folder
  Capabilities: {persistence: true, fsGroup: true, exec: true, multipods: true, singleNodeVolume: true,
    readWriteOncePod: true, controllerExpansion: true}
";

const EVERYTHING: Part = Part {
    name: "",
    is_serial: false,
    labels: "",
    focus: &[],
    skip: &[],
};

const CONFORMANCE: &[Part] = &[Part {
    name: "conformance",
    labels: "Conformance",
    ..EVERYTHING
}];

/// What isn't a quick test of a default feature, or needs access to the node itself.
const NOT_ORDINARY: &str = concat!(
    r"\[Conformance\]|\[Serial\]|\[Disruptive\]|\[Slow\]|\[Flaky\]|\[Feature:|\[Alpha\]|Driver:|CSI Mock",
    r"|sig-windows|sig-cloud|\[DRA\]|SSH|crictl|Flexvolumes|NFS|AppArmor|PersistentVolumes-(local|expansion)",
    "|Mount propagation|kubelet Clean|MutableCSINode",
);
const POD_RESIZE: &str = "PLR Pod";
const BEYOND_CONFORMANCE: &[Part] = &[
    Part {
        name: "default-features",
        skip: &[NOT_ORDINARY, POD_RESIZE],
        ..EVERYTHING
    },
    Part {
        name: "pod-resize",
        focus: &[POD_RESIZE],
        skip: &[NOT_ORDINARY],
        ..EVERYTHING
    },
];

/// What needs a cloud, SSH, an outside address or a CSI driver's images, and what loads or
/// disrupts the machine.
const NEVER: &str = concat!(
    r"\[Conformance\]|\[Disruptive\]|\[Flaky\]|\[Alpha\]|OffByDefault|sig-windows|sig-cloud|SSH|NFS|Flexvolumes",
    "|CSI Mock|CSI Volumes|Volume metrics|DNS configMap|DNS horizontal|Cluster size|DynamicProvisioner",
    "|[Ss]tress|volume-lifecycle-performance|volumeIO|volumeLimits",
);
const SLOW_AND_STORAGE: &[Part] = &[
    Part {
        name: "slow",
        labels: "!Serial && !sig-storage && !DRA && (Slow && Feature: isEmpty || Feature: containsAny \
                 {BootstrapTokens, NodeAuthorizer, PodPriority, EnvFiles, PodLevelResources})",
        // The last two wait for 20 minutes or more.
        skip: &[NEVER, "Driver:", POD_RESIZE, "cap back-off", "token rotation"],
        ..EVERYTHING
    },
    // This is a sample: each group of tests on one or two kinds of volume.
    Part {
        name: "storage",
        labels: "!Serial && Feature: isEmpty",
        focus: &[
            "PersistentVolumes-(local|expansion)",
            "HostPathType (Directory|Socket)",
            "(ConfigMap|Secrets) Should fail non-optional",
            r"Driver: (emptydir|folder)\]",
            r"Driver: hostPathSymlink\].*(volumes should|existing directory)",
            r"LocalVolumeType: (dir-link|block)\].*(volumes should|volumeMode)",
        ],
        skip: &[
            NEVER,
            "One pod requesting",
            r"Volume type: (dir-link-bindmounted|dir-bindmounted|tmpfs)\].*(one after|simultaneously)",
            r"blockfswithoutformat\].*(one after|fsGroup)",
            r"\((ext3|ext4|xfs|ntfs)\)",
        ],
        ..EVERYTHING
    },
    Part {
        name: "devices",
        labels: "DRA && !Serial && Feature: isSubsetOf DynamicResourceAllocation",
        // docs/devices.md lists these as missing.
        skip: &[
            NEVER,
            "DRAExtendedResource|DRAConsumableCapacity|ResourceHealthStatus",
            "with v1beta. API|only drapbv1beta1",
        ],
        ..EVERYTHING
    },
    Part {
        name: "balancer",
        // They all want port 80 of the nodes.
        is_serial: true,
        labels: "Feature: consistsOf LoadBalancer",
        skip: &[NEVER],
        ..EVERYTHING
    },
    Part {
        name: "serial",
        is_serial: true,
        labels: "Serial && !DRA && Feature: isSubsetOf {Ingress, PodLevelResources, SchedulerAsyncPreemption}",
        skip: &[NEVER, "Driver:", "gce-localssd"],
        ..EVERYTHING
    },
];

/// The labels leave out features that are off by default, snapshots, which need their own
/// controller, and `SELinux`.
const CSI_MOCK: &[Part] = &[Part {
    name: "csi-mock",
    labels: "!Disruptive && Feature: isEmpty",
    focus: &["CSI Mock", "MutableCSINodeAllocatableCount"],
    ..EVERYTHING
}];

impl Suite {
    /// Returns the flags for `trireme up`.
    pub fn cluster_flags(self) -> &'static [&'static str] {
        match self {
            Self::Conformance => &["--topology=ha-stacked", "--nodes=2"],
            Self::BeyondConformance | Self::CsiMock => &["--nodes=3"],
            // A serial test expects this handler on every node.
            Self::SlowAndStorage => &["--nodes=3", "--runtime-handler=test-handler=runc"],
        }
    }

    /// Returns all parts, or the one with this name.
    pub fn select(self, name: Option<&str>) -> anyhow::Result<Vec<&'static Part>> {
        let all = match self {
            Self::Conformance => CONFORMANCE,
            Self::BeyondConformance => BEYOND_CONFORMANCE,
            Self::SlowAndStorage => SLOW_AND_STORAGE,
            Self::CsiMock => CSI_MOCK,
        };
        let selected: Vec<_> = all
            .iter()
            .filter(|part| name.is_none_or(|name| name == part.name))
            .collect();
        let names: Vec<_> = all.iter().map(|part| part.name).collect();
        ensure!(
            !selected.is_empty(),
            "no such part; this suite has {}",
            names.join(", ")
        );
        Ok(selected)
    }
}

impl Part {
    /// Returns ginkgo's flags that select the tests.
    pub fn filters(&self, focus: Option<&str>, skip: Option<&str>) -> Vec<String> {
        let focus = if focus.is_some() {
            focus.as_slice()
        } else {
            self.focus
        };
        let mut flags = vec![format!("--label-filter={}", self.labels)];
        flags.extend(focus.iter().map(|pattern| format!("--focus={pattern}")));
        flags.extend(
            self.skip
                .iter()
                .copied()
                .chain(skip)
                .map(|pattern| format!("--skip={pattern}")),
        );
        flags
    }
}
