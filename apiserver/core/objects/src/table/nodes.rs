//! The table printer for Nodes.

use super::age::age;
use super::cell::{NONE, UNKNOWN, cells, joined, name, or};
use super::{AGE, NAME, Printer, column, wide};
use kubeview::View;
use kubeview::core_v1::Node;
use std::collections::BTreeSet;

const ROLE_PREFIX: &str = "node-role.kubernetes.io/";
const ROLE_LABEL: &str = "kubernetes.io/role";

pub const NODES: Printer = Printer {
    columns: &[
        NAME,
        column("Status"),
        column("Roles"),
        AGE,
        column("Version"),
        wide("Internal-IP"),
        wide("External-IP"),
        wide("OS-Image"),
        wide("Kernel-Version"),
        wide("Container-Runtime"),
    ],
    cells: |object, now| {
        let node = Node::new(object);
        let info = node.status().node_info();
        cells![
            name(object),
            status(node),
            roles(node),
            age(object, now),
            info.kubelet_version(),
            address(node, "InternalIP"),
            address(node, "ExternalIP"),
            or(info.os_image(), UNKNOWN),
            match (or(info.kernel_version(), UNKNOWN), info.architecture()) {
                (kernel, "") => kernel.to_owned(),
                (kernel, architecture) => format!("{kernel} ({architecture})"),
            },
            or(info.container_runtime_version(), UNKNOWN),
        ]
    },
};

fn status(node: Node<'_>) -> String {
    let ready = match node.status().conditions().find_type("Ready") {
        Some(ready) if ready.status() == "True" => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    };
    if node.spec().unschedulable() {
        format!("{ready},SchedulingDisabled")
    } else {
        ready.to_owned()
    }
}

fn roles(node: Node<'_>) -> String {
    let labels = node.metadata().labels();
    let roles = labels.keys().filter_map(|key| key.strip_prefix(ROLE_PREFIX));
    let roles = roles
        .chain(labels.get(ROLE_LABEL))
        .filter(|role| !role.is_empty());
    joined(roles.into_iter().collect::<BTreeSet<_>>(), NONE)
}

fn address<'a>(node: Node<'a>, kind: &str) -> &'a str {
    let found = node.status().addresses().iter().find(|a| a.type_() == kind);
    found.map_or(NONE, |a| a.address())
}
