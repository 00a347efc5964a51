//! Role-based access control: roles and bindings indexed by where they apply.

mod escalation;
mod rule;

pub use escalation::{Escalation, EscalationCheck};
pub use rule::{Rule, RuleSet, rules_of};

use super::{Attributes, Decision, Subject};
use apiserver_objects_core::tree;
use jsontree::Value;
use kubeview::View;
use kubeview::rbac_v1::RoleBinding;
use std::collections::{BTreeMap, BTreeSet};

/// The role to which a binding refers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RoleRef {
    Role(String),
    ClusterRole(String),
}

#[derive(Debug, Clone)]
struct Binding {
    subjects: Vec<BindingSubject>,
    role: RoleRef,
    /// The revision of its last write.
    written: i64,
}

#[derive(Debug, Clone)]
struct Role {
    rules: Vec<Rule>,
    /// The revision of its last write.
    written: i64,
}

#[derive(Debug, Clone)]
enum BindingSubject {
    User(String),
    Group(String),
    ServiceAccount { namespace: String, name: String },
}

/// All roles and bindings of a cluster, keyed by namespace and name.
/// Cluster-scoped ones have an empty namespace.
#[derive(Debug, Clone, Default)]
pub struct RbacIndex {
    roles: BTreeMap<(String, String), Role>,
    bindings: BTreeMap<String, BTreeMap<String, Binding>>,
}

impl RbacIndex {
    /// Adds or replaces a Role, ClusterRole, RoleBinding or ClusterRoleBinding. Other resources are ignored.
    pub fn upsert(&mut self, resource: &str, object: &Value) {
        let namespace = tree::namespace(object).to_owned();
        let name = tree::name(object).to_owned();
        match resource {
            "roles" | "clusterroles" => {
                let role = Role {
                    rules: rules_of(object),
                    written: revision_of(object),
                };
                self.roles.insert((namespace, name), role);
            }
            "rolebindings" | "clusterrolebindings" => {
                self.bindings
                    .entry(namespace)
                    .or_default()
                    .insert(name, Binding::read(object));
            }
            _ => {}
        }
    }

    /// Removes a role or binding, if it is in the index.
    pub fn remove(&mut self, resource: &str, namespace: &str, name: &str) {
        match resource {
            "roles" | "clusterroles" => {
                self.roles.remove(&(namespace.to_owned(), name.to_owned()));
            }
            "rolebindings" | "clusterrolebindings" => {
                if let Some(bindings) = self.bindings.get_mut(namespace) {
                    bindings.remove(name);
                }
            }
            _ => {}
        }
    }

    /// Authorizes a request against the ClusterRoleBindings, then against the RoleBindings of its namespace.
    pub fn authorize(&self, attributes: &Attributes<'_>) -> Decision {
        for (namespace, name, binding) in self.bindings_for(attributes.user, attributes.namespace) {
            if self
                .rules(namespace, &binding.role)
                .iter()
                .any(|rule| rule.allows(attributes))
            {
                let kind = if namespace.is_empty() {
                    "ClusterRoleBinding"
                } else {
                    "RoleBinding"
                };
                return Decision::Allow(format!("RBAC: allowed by {kind} \"{name}\" of {}", binding.role));
            }
        }
        Decision::NoOpinion(String::new())
    }

    /// All rules that `user` has in `namespace` (cluster-wide ones included), in binding order.
    pub fn rules_for(&self, user: Subject<'_>, namespace: &str) -> Vec<Rule> {
        let bindings = self.bindings_for(user, namespace);
        // Include each role once, so that many bindings of one large role don't multiply its rules.
        let mut seen = BTreeSet::new();
        bindings
            .filter(|&(within, _, binding)| seen.insert((within, &binding.role)))
            .flat_map(|(within, _, b)| self.rules(within, &b.role).iter().cloned())
            .collect()
    }

    /// Returns the rules of the role that a binding in `namespace` refers to, or none if the role
    /// doesn't exist.
    pub fn rules(&self, namespace: &str, role: &RoleRef) -> &[Rule] {
        self.role(namespace, role).map_or(&[], |role| &role.rules)
    }

    /// Returns a revision since which a binding and its role have allowed the request without a change.
    pub fn allowed_since(&self, attributes: &Attributes<'_>) -> Option<i64> {
        let bindings = self.bindings_for(attributes.user, attributes.namespace);
        let grants = bindings.filter_map(|(namespace, _, binding)| {
            let role = self.role(namespace, &binding.role)?;
            let allows = role.rules.iter().any(|rule| rule.allows(attributes));
            allows.then(|| role.written.max(binding.written))
        });
        grants.min()
    }

    fn role(&self, namespace: &str, role: &RoleRef) -> Option<&Role> {
        let key = match role {
            RoleRef::Role(name) => (namespace.to_owned(), name.clone()),
            RoleRef::ClusterRole(name) => (String::new(), name.clone()),
        };
        self.roles.get(&key)
    }

    fn bindings_for<'a>(
        &'a self,
        user: Subject<'a>,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a str, &'a Binding)> {
        let scopes = if namespace.is_empty() {
            vec![""]
        } else {
            vec!["", namespace]
        };
        scopes.into_iter().flat_map(move |scope| {
            let bindings = self.bindings.get(scope).into_iter().flatten();
            bindings
                .filter(move |(_, binding)| binding.applies_to(user, scope))
                .map(move |(name, binding)| (scope, name.as_str(), binding))
        })
    }
}

impl Binding {
    fn read(object: &Value) -> Self {
        let subjects = RoleBinding::new(object)
            .subjects()
            .iter()
            .filter_map(|subject| {
                let name = subject.name().to_owned();
                match subject.kind() {
                    "User" => Some(BindingSubject::User(name)),
                    "Group" => Some(BindingSubject::Group(name)),
                    "ServiceAccount" => {
                        let namespace = subject.namespace().to_owned();
                        Some(BindingSubject::ServiceAccount { namespace, name })
                    }
                    _ => None,
                }
            })
            .collect();
        Self {
            subjects,
            role: RoleRef::read(object),
            written: revision_of(object),
        }
    }

    fn applies_to(&self, user: Subject<'_>, binding_namespace: &str) -> bool {
        self.subjects.iter().any(|subject| match subject {
            BindingSubject::User(name) => user.name == name,
            BindingSubject::Group(name) => user.in_group(name),
            BindingSubject::ServiceAccount { namespace, name } => {
                let namespace = if namespace.is_empty() {
                    binding_namespace
                } else {
                    namespace
                };
                let account = user.name.strip_prefix("system:serviceaccount:");
                !namespace.is_empty()
                    && account.and_then(|a| a.split_once(':')) == Some((namespace, name.as_str()))
            }
        })
    }
}

fn revision_of(object: &Value) -> i64 {
    let version = tree::text(object, &["metadata", "resourceVersion"]);
    version.parse().unwrap_or(i64::MAX)
}

impl RoleRef {
    /// The `roleRef` of a binding.
    pub fn read(binding: &Value) -> Self {
        let role = RoleBinding::new(binding).role_ref();
        let name = role.name().to_owned();
        match role.kind() {
            "Role" => Self::Role(name),
            _ => Self::ClusterRole(name),
        }
    }
}

impl std::fmt::Display for RoleRef {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Role(name) => write!(f, "Role \"{name}\""),
            Self::ClusterRole(name) => write!(f, "ClusterRole \"{name}\""),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Attributes, RbacIndex, Subject};
    use jsontree::json;

    fn index() -> RbacIndex {
        let mut index = RbacIndex::default();
        index.upsert(
            "clusterroles",
            &json!({"metadata": {"name": "view"}, "rules": [
                {"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods", "pods/log"]},
                {"verbs": ["get"], "nonResourceURLs": ["/healthz", "/livez/*"]}]}),
        );
        index.upsert(
            "rolebindings",
            &json!({"metadata": {"name": "b", "namespace": "dev"},
                "roleRef": {"kind": "ClusterRole", "name": "view"},
                "subjects": [{"kind": "ServiceAccount", "name": "robot"}, {"kind": "Group", "name": "devs"}]}),
        );
        index
    }

    fn ask<'a>(user: &'a str, groups: &'a [String], verb: &'a str, namespace: &'a str) -> Attributes<'a> {
        Attributes {
            namespace,
            ..Attributes::for_resource(Subject { name: user, groups }, verb, "pods")
        }
    }

    #[test]
    fn a_role_binding_grants_in_its_own_namespace_only() {
        let index = index();
        let robot = "system:serviceaccount:dev:robot";
        assert!(index.authorize(&ask(robot, &[], "list", "dev")).allowed());
        assert!(!index.authorize(&ask(robot, &[], "list", "prod")).allowed());
        assert!(!index.authorize(&ask(robot, &[], "list", "")).allowed());
        assert!(!index.authorize(&ask(robot, &[], "delete", "dev")).allowed());
        assert!(
            !index
                .authorize(&ask("system:serviceaccount:prod:robot", &[], "list", "dev"))
                .allowed()
        );
    }

    #[test]
    fn a_group_is_as_good_as_a_name() {
        let groups = ["devs".to_owned()];
        assert!(index().authorize(&ask("ann", &groups, "get", "dev")).allowed());
    }

    #[test]
    fn a_subresource_needs_its_own_grant() {
        let groups = ["devs".to_owned()];
        let mut attributes = ask("ann", &groups, "get", "dev");
        attributes.subresource = "log";
        assert!(index().authorize(&attributes).allowed());
        attributes.subresource = "exec";
        assert!(!index().authorize(&attributes).allowed());
    }

    #[test]
    fn a_role_that_is_bound_twice_counts_once() {
        let mut index = index();
        let again = json!({"metadata": {"name": "again", "namespace": "dev"},
            "roleRef": {"kind": "ClusterRole", "name": "view"}, "subjects": [{"kind": "User", "name": "ann"}]});
        index.upsert("rolebindings", &again);
        let groups = ["devs".to_owned()];
        assert_eq!(
            index
                .rules_for(
                    Subject {
                        name: "ann",
                        groups: &groups
                    },
                    "dev"
                )
                .len(),
            2
        );
    }

    #[test]
    fn a_removed_binding_grants_nothing() {
        let mut index = index();
        index.remove("rolebindings", "dev", "b");
        assert!(
            !index
                .authorize(&ask("system:serviceaccount:dev:robot", &[], "list", "dev"))
                .allowed()
        );
    }
}
