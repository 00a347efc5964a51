//! What the rules can ask about a cluster.

use crate::kind::Kind;
use crate::report::Reference;
use jiff::Timestamp;
use jsontree::Value;
use kuberules::built_in::Disabled;
use kuberules::selector::Selector;
use kubeview::{View, core_v1};

/// Whether the rules read this Event: a warning, or why a container was killed.
/// Every pod that ends is "Stopping".
pub fn is_notable(event: &Value) -> bool {
    let event = core_v1::Event::new(event);
    event.type_() == "Warning" || (event.reason() == "Killing" && !event.message().starts_with("Stopping "))
}

/// A cluster as one reader may see it.
pub trait Source {
    fn get(&self, object: &Reference) -> Lookup;

    /// Returns the matching objects in the order of their names, or `None` if they can't be listed. An empty
    /// namespace stands for all.
    fn select(&self, kind: Kind<'_>, namespace: &str, selector: &Selector) -> Option<Vec<Reference>>;

    /// Returns the [notable](is_notable) Events about objects of this name.
    fn events(&self, object: &Reference) -> Vec<Value>;

    /// Returns what has recently failed for the object, and hasn't worked since.
    fn failures(&self, object: &Reference, attempt: Attempt) -> Vec<Failures>;

    /// Returns the built-in parts that are turned off, if that is known.
    fn disabled_parts(&self) -> Option<Disabled>;

    /// Returns when the first certificate of a chain expires. The chain is PEM in base64.
    fn expiry(&self, chain: &str) -> Option<Timestamp>;
}

#[derive(Debug, PartialEq)]
pub enum Lookup {
    Found(Value),
    Absent,
    /// The object may or may not exist.
    Unknown,
}

/// Something that the API server has tried, or was asked to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Attempt {
    /// A call of a configuration's webhook.
    Webhook,
    /// A request of a service account.
    Request,
    /// A write within the budget of a namespace.
    Write,
    /// An eviction within a disruption budget.
    Eviction,
    /// A connection to a node's agent.
    Dial,
}

/// A series of failed attempts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Failures {
    /// What tells the series of one object apart, such as the name of a webhook.
    pub what: String,
    /// The last error.
    pub error: String,
    pub count: u64,
    /// The time from the first failure to the last.
    pub seconds: i64,
}
