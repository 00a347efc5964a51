//! Generated code for the gRPC protocols: etcd v3 (clients and API servers), raft between members, CRI v1
//! (container runtimes), CSI v1 (storage drivers), DRA v1 (device drivers), device plugins v1beta1 and the
//! kubelet's PodResources API.
//!
//! `cargo xtask gen-proto` writes the `.proto` files under `etcd/` and `cri/`.

// Generated code isn't linted.
#![allow(clippy::all, clippy::pedantic, missing_docs, rustdoc::all)]

mod secret;

/// The messages and services of etcd v3 as a serialized `google.protobuf.FileDescriptorSet`.
pub const ETCD_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/etcd.descriptors"));

/// Key-value pairs and events.
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}

/// Users, roles, permissions.
pub mod authpb {
    tonic::include_proto!("authpb");
}

/// Membership records.
pub mod membershippb {
    tonic::include_proto!("membershippb");
}

/// etcd v3: KV, Watch, Lease, Cluster, Maintenance, Auth.
pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

/// etcd v3 Election service.
pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}

/// etcd v3 Lock service.
pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}

/// The protocol between members of the store, and its durable log entries.
pub mod raftpb {
    tonic::include_proto!("raftpb");
}

/// Container runtime interface v1.
pub mod cri {
    tonic::include_proto!("runtime.v1");
}

/// The part of containerd's own API that handles images and runs commands.
pub mod containerd {
    pub mod types {
        tonic::include_proto!("containerd.types");
    }

    pub mod services {
        pub mod containers {
            pub mod v1 {
                tonic::include_proto!("containerd.services.containers.v1");
            }
        }
        pub mod content {
            pub mod v1 {
                tonic::include_proto!("containerd.services.content.v1");
            }
        }
        pub mod diff {
            pub mod v1 {
                tonic::include_proto!("containerd.services.diff.v1");
            }
        }
        pub mod images {
            pub mod v1 {
                tonic::include_proto!("containerd.services.images.v1");
            }
        }
        pub mod leases {
            pub mod v1 {
                tonic::include_proto!("containerd.services.leases.v1");
            }
        }
        pub mod namespaces {
            pub mod v1 {
                tonic::include_proto!("containerd.services.namespaces.v1");
            }
        }
        pub mod snapshots {
            pub mod v1 {
                tonic::include_proto!("containerd.services.snapshots.v1");
            }
        }
        pub mod tasks {
            pub mod v1 {
                tonic::include_proto!("containerd.services.tasks.v1");
            }
        }
    }
}

/// The part of the Container Storage Interface v1 that nodes use.
pub mod csi {
    tonic::include_proto!("csi.v1");
}

/// Dynamic Resource Allocation v1: the services that device drivers provide to the kubelet.
pub mod dra {
    tonic::include_proto!("k8s.io.kubelet.pkg.apis.dra.v1");
}

/// Device plugins v1beta1.
pub mod device_plugin {
    tonic::include_proto!("v1beta1");
}

/// The kubelet's PodResources API v1, which reports the devices that are assigned to each container.
pub mod pod_resources {
    tonic::include_proto!("v1");
}

/// The kubelet's plugin registration API, through which drivers on a node register themselves.
pub mod plugins {
    tonic::include_proto!("pluginregistration");
}
