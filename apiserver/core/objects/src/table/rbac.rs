//! The table printer for RoleBindings and ClusterRoleBindings. Roles use the default printer.

use super::age::age;
use super::cell::{cells, name};
use super::{AGE, NAME, Printer, column, wide};
use kubeview::View;
use kubeview::rbac_v1::RoleBinding;

pub const BINDINGS: Printer = Printer {
    columns: &[
        NAME,
        column("Role"),
        AGE,
        wide("Users"),
        wide("Groups"),
        wide("ServiceAccounts"),
    ],
    cells: |object, now| {
        let binding = RoleBinding::new(object);
        let subjects = |kind: &str| {
            let subjects = binding.subjects().iter().filter(|s| s.kind() == kind);
            subjects
                .map(|s| match kind {
                    "ServiceAccount" => format!("{}/{}", s.namespace(), s.name()),
                    _ => s.name().to_owned(),
                })
                .collect::<Vec<_>>()
                .join(", ")
        };
        cells![
            name(object),
            format!("{}/{}", binding.role_ref().kind(), binding.role_ref().name()),
            age(object, now),
            subjects("User"),
            subjects("Group"),
            subjects("ServiceAccount"),
        ]
    },
};
