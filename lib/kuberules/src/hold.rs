//! The hold on the namespaces of a restored copy, whose workloads would otherwise act on the original's data.
//!
//! The scheduler leaves the pods of a held namespace pending, and admission refuses every other way onto a node.

/// No pod starts in a namespace that has this label, whatever its value is.
pub const LABEL: &str = "trireme.io/held";

/// Says why nothing starts in `namespace`.
pub fn reason(namespace: &str) -> String {
    format!("the namespace is held since the restore of this copy; `trireme release {namespace}` lets it run")
}
