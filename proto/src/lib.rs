//! Generated code for the gRPC protocols: etcd v3 (clients and API servers), raft between members, CRI v1
//! (container runtimes), CSI v1 (storage drivers), DRA v1 (device drivers), device plugins v1beta1 and the
//! kubelet's PodResources API.
//!
//! `cargo xtask gen-proto` writes the `.proto` files under `etcd/` and `cri/`.

// Generated code isn't linted.
#![allow(clippy::all, clippy::pedantic, missing_docs, rustdoc::all)]

mod secret;

/// The messages and services of etcd v3 as a serialized `google.protobuf.FileDescriptorSet`.
pub const ETCD_DESCRIPTORS: &[u8] = include_bytes!("generated/etcd.descriptors");

/// Key-value pairs and events.
pub mod mvccpb {
    include!("generated/mvccpb.rs");
}

/// Users, roles, permissions.
pub mod authpb {
    include!("generated/authpb.rs");
}

/// Membership records.
pub mod membershippb {
    include!("generated/membershippb.rs");
}

/// etcd v3: KV, Watch, Lease, Cluster, Maintenance, Auth.
pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}

/// etcd v3 Election service.
pub mod v3electionpb {
    include!("generated/v3electionpb.rs");
}

/// etcd v3 Lock service.
pub mod v3lockpb {
    include!("generated/v3lockpb.rs");
}

/// The protocol between members of the store, and its durable log entries.
pub mod raftpb {
    include!("generated/raftpb.rs");
}

/// Container runtime interface v1.
pub mod cri {
    include!("generated/runtime.v1.rs");
}

/// The part of containerd's own API that handles images and runs commands.
pub mod containerd {
    pub mod types {
        include!("generated/containerd.types.rs");
    }

    pub mod services {
        pub mod containers {
            pub mod v1 {
                include!("generated/containerd.services.containers.v1.rs");
            }
        }
        pub mod content {
            pub mod v1 {
                include!("generated/containerd.services.content.v1.rs");
            }
        }
        pub mod diff {
            pub mod v1 {
                include!("generated/containerd.services.diff.v1.rs");
            }
        }
        pub mod images {
            pub mod v1 {
                include!("generated/containerd.services.images.v1.rs");
            }
        }
        pub mod leases {
            pub mod v1 {
                include!("generated/containerd.services.leases.v1.rs");
            }
        }
        pub mod namespaces {
            pub mod v1 {
                include!("generated/containerd.services.namespaces.v1.rs");
            }
        }
        pub mod snapshots {
            pub mod v1 {
                include!("generated/containerd.services.snapshots.v1.rs");
            }
        }
        pub mod tasks {
            pub mod v1 {
                include!("generated/containerd.services.tasks.v1.rs");
            }
        }
    }
}

/// The part of the Container Storage Interface v1 that nodes use.
pub mod csi {
    include!("generated/csi.v1.rs");
}

/// Dynamic Resource Allocation v1: the services that device drivers provide to the kubelet.
pub mod dra {
    include!("generated/k8s.io.kubelet.pkg.apis.dra.v1.rs");
}

/// Device plugins v1beta1.
pub mod device_plugin {
    include!("generated/v1beta1.rs");
}

/// The kubelet's PodResources API v1, which reports the devices that are assigned to each container.
pub mod pod_resources {
    include!("generated/v1.rs");
}

/// The kubelet's plugin registration API, through which drivers on a node register themselves.
pub mod plugins {
    include!("generated/pluginregistration.rs");
}
