//! Node selectors and node affinity. Source: `component-helpers/scheduling/corev1/nodeaffinity`.

use crate::selector::{Labels, Operator, Selector, includes};
use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec};

/// The only field that `matchFields` supports.
const NAME_FIELD: &str = "metadata.name";

/// The terms of a node selector, of which one must match.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeTerms(Vec<NodeTerm>);

/// A term of a node selector. All requirements must hold, but an empty term matches no node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeTerm {
    labels: Selector,
    fields: Selector,
}

impl NodeTerms {
    pub fn compile(terms: &[NodeSelectorTerm]) -> Self {
        Self(terms.iter().map(NodeTerm::compile).collect())
    }

    #[inline]
    pub fn matches(&self, name: &str, labels: &Labels) -> bool {
        self.0.iter().any(|term| term.matches(name, labels))
    }

    /// Returns the number of requirements, as a measure of what a match costs.
    pub fn size(&self) -> usize {
        self.0.iter().map(NodeTerm::size).sum()
    }

    /// If every term selects nodes by name, returns those names; no other node can match.
    /// DaemonSet pods are pinned this way.
    pub fn names(&self) -> Option<Vec<&str>> {
        let mut names = Vec::new();
        for term in &self.0 {
            let mut fields = term.fields.requirements.iter();
            let listed = fields.find(|field| field.key == NAME_FIELD && field.operator == Operator::In)?;
            names.extend(listed.values.iter().map(String::as_str));
        }
        Some(names)
    }
}

impl NodeTerm {
    pub fn compile(term: &NodeSelectorTerm) -> Self {
        let is_supported = |field: &NodeSelectorRequirement| field.key == NAME_FIELD;
        let fields = term.match_fields.as_deref().unwrap_or_default();
        Self {
            labels: compile(term.match_expressions.as_deref().unwrap_or_default()),
            fields: if fields.iter().all(is_supported) {
                compile(fields)
            } else {
                Selector::nothing()
            },
        }
    }

    #[inline]
    pub fn matches(&self, name: &str, labels: &Labels) -> bool {
        !(self.labels.is_empty() && self.fields.is_empty())
            && self.fields.matches_labels(|_| Some(name))
            && self.labels.matches(labels)
    }

    /// Returns the number of requirements, but at least 1.
    pub fn size(&self) -> usize {
        (self.labels.size() + self.fields.size()).max(1)
    }
}

fn compile(requirements: &[NodeSelectorRequirement]) -> Selector {
    let mut selector = Selector::default();
    for requirement in requirements {
        let operator = match requirement.operator.as_str() {
            "Gt" => Some(Operator::GreaterThan),
            "Lt" => Some(Operator::LessThan),
            name => Operator::from_name(name),
        };
        selector.add(&requirement.key, operator, requirement.values.iter().flatten());
    }
    selector
}

/// Whether the node satisfies the pod's `nodeSelector` and its required node affinity.
pub fn matches(spec: &PodSpec, node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    spec.node_selector.iter().all(|wanted| includes(labels, wanted))
        && required(spec).is_none_or(|selector| selector_matches(selector, node))
}

/// Whether the selector matches the node. To match many nodes, compile [`NodeTerms`] once.
pub fn selector_matches(selector: &NodeSelector, node: &Node) -> bool {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let no_labels = Labels::new();
    let labels = node.metadata.labels.as_ref().unwrap_or(&no_labels);
    let mut terms = selector.node_selector_terms.iter();
    terms.any(|term| NodeTerm::compile(term).matches(name, labels))
}

/// Returns the node that a pod is bound or pinned to. Source: `daemon/util.GetTargetNodeName`.
pub fn target_node(spec: &PodSpec) -> Option<&str> {
    if let Some(node) = spec.node_name.as_deref().filter(|node| !node.is_empty()) {
        return Some(node);
    }
    let terms = required(spec)?.node_selector_terms.iter();
    terms
        .flat_map(|term| term.match_fields.iter().flatten())
        .filter(|field| field.key == NAME_FIELD && field.operator == "In")
        .find_map(|field| field.values.as_ref()?.first().map(String::as_str))
}

fn required(spec: &PodSpec) -> Option<&NodeSelector> {
    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    affinity
        .required_during_scheduling_ignored_during_execution
        .as_ref()
}

#[cfg(test)]
mod tests {
    use super::{NodeTerms, matches, required, target_node};
    use crate::decode;
    use k8s_openapi::api::core::v1::{Node, PodSpec};
    use serde_json::{Value, json};

    fn spec(terms: Value) -> PodSpec {
        let required =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
        decode(json!({"affinity": {"nodeAffinity": required}}))
    }

    fn term(list: &str, key: &str, operator: &str, values: &[&str]) -> Value {
        json!({list: [{"key": key, "operator": operator, "values": values}]})
    }

    fn compiled(spec: &PodSpec) -> NodeTerms {
        NodeTerms::compile(&required(spec).unwrap().node_selector_terms)
    }

    #[test]
    fn one_term_must_match_labels_numbers_and_the_name() {
        let node: Node = decode(json!({"metadata": {"name": "n1", "labels": {"cores": "8"}}}));
        let cores = |operator, values| term("matchExpressions", "cores", operator, values);
        let field = |key, operator, values| term("matchFields", key, operator, values);
        for (terms, expected) in [
            (json!([]), false),
            (json!([{}]), false),
            (json!([{}, cores("Exists", &[])]), true),
            (json!([cores("Gt", &["4"])]), true),
            (json!([cores("Gt", &["4", "5"])]), false),
            (json!([cores("Gt", &["four"])]), false),
            (json!([cores("Lt", &["8"])]), false),
            (json!([cores("Near", &["8"])]), false),
            (json!([field("metadata.name", "In", &["n1"])]), true),
            (json!([field("metadata.name", "NotIn", &["n1"])]), false),
            (json!([field("metadata.uid", "In", &["n1"])]), false),
        ] {
            let spec = spec(terms.clone());
            assert_eq!(matches(&spec, &node), expected, "{terms}");
            let labels = node.metadata.labels.as_ref().unwrap();
            assert_eq!(compiled(&spec).matches("n1", labels), expected, "{terms}");
        }
        assert!(matches(&PodSpec::default(), &node));
        assert!(!matches(&decode(json!({"nodeSelector": {"cores": "4"}})), &node));
    }

    #[test]
    fn a_pod_is_pinned_if_every_term_names_a_node() {
        let pin = term("matchFields", "metadata.name", "In", &["n1"]);
        assert_eq!(compiled(&spec(json!([pin]))).names(), Some(vec!["n1"]));
        assert_eq!(target_node(&spec(json!([pin]))), Some("n1"));
        let other = term("matchExpressions", "cores", "Exists", &[]);
        assert_eq!(compiled(&spec(json!([pin, other]))).names(), None);
    }
}
