//! The admission webhooks and policies in effect. They are recompiled when their objects change.

use crate::cache::{Entry, Filter, WatchCache};
use crate::state::State;
use apiserver_core::ApiError;
use apiserver_core::admission::Plugin;
use apiserver_core::admission::policy::mutating::MutatingPolicy;
use apiserver_core::admission::policy::validating::ValidatingPolicy;
use apiserver_core::admission::webhook::Webhook;
use jsontree::Value;
use parking_lot::RwLock;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

const GROUP: &str = "admissionregistration.k8s.io";
/// The resources that configure admission, each with the plugin that reads it.
const RESOURCES: [(&str, Plugin); 6] = [
    ("mutatingwebhookconfigurations", Plugin::MutatingAdmissionWebhook),
    (
        "validatingwebhookconfigurations",
        Plugin::ValidatingAdmissionWebhook,
    ),
    ("mutatingadmissionpolicies", Plugin::MutatingAdmissionPolicy),
    ("mutatingadmissionpolicybindings", Plugin::MutatingAdmissionPolicy),
    ("validatingadmissionpolicies", Plugin::ValidatingAdmissionPolicy),
    (
        "validatingadmissionpolicybindings",
        Plugin::ValidatingAdmissionPolicy,
    ),
];

#[derive(Default)]
pub(crate) struct Configurations {
    /// The caches of [`RESOURCES`]. Those of disabled plugins are absent.
    caches: OnceLock<Vec<Option<Arc<WatchCache>>>>,
    mutating_webhooks: Memo<Webhook>,
    validating_webhooks: Memo<Webhook>,
    mutating_policies: Memo<MutatingPolicy>,
    validating_policies: Memo<ValidatingPolicy>,
}

impl Configurations {
    /// Waits until the caches of all webhook configurations and policies are filled.
    pub(crate) async fn prepare(&self, state: &State) -> Result<(), ApiError> {
        let mut caches = Vec::with_capacity(RESOURCES.len());
        for (resource, plugin) in RESOURCES {
            let cache = state.filled(GROUP, resource).await?;
            caches.push(state.admission.plugins.has(plugin).then_some(cache));
        }
        // A concurrent call may have set the same caches already.
        let _ = self.caches.set(caches);
        Ok(())
    }

    fn any(&self, indexes: [usize; 2]) -> bool {
        let cached = |index| self.cache(index).is_some_and(|cache| cache.len() > 0);
        indexes.into_iter().any(cached)
    }

    /// Whether any mutating webhook or policy exists.
    pub(crate) fn may_mutate(&self) -> bool {
        self.any([0, 2])
    }

    /// Whether any validating webhook or policy exists.
    pub(crate) fn may_validate(&self) -> bool {
        self.any([1, 4])
    }

    /// The names of all webhooks, and of the bindings of validating policies.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        let webhooks = [self.mutating_webhooks(), self.validating_webhooks()];
        let webhooks = webhooks
            .iter()
            .flat_map(|all| all.iter())
            .map(|webhook| webhook.name.clone());
        let bindings = self
            .cache(5)
            .into_iter()
            .flat_map(|cache| cache.list(&Filter::default()).0);
        webhooks
            .chain(bindings.map(|entry| String::from(&*entry.name)))
            .collect()
    }

    fn cache(&self, index: usize) -> Option<&WatchCache> {
        self.caches.get()?.get(index)?.as_deref()
    }

    pub(crate) fn mutating_webhooks(&self) -> Arc<Vec<Webhook>> {
        self.mutating_webhooks.current([self.cache(0), None], webhooks)
    }

    pub(crate) fn validating_webhooks(&self) -> Arc<Vec<Webhook>> {
        self.validating_webhooks.current([self.cache(1), None], webhooks)
    }

    pub(crate) fn mutating_policies(&self) -> Arc<Vec<MutatingPolicy>> {
        self.mutating_policies
            .current([self.cache(2), self.cache(3)], |policies, bindings| {
                policies
                    .iter()
                    .map(|policy| MutatingPolicy::read(policy, bindings))
                    .collect()
            })
    }

    pub(crate) fn validating_policies(&self) -> Arc<Vec<ValidatingPolicy>> {
        self.validating_policies
            .current([self.cache(4), self.cache(5)], |policies, bindings| {
                policies
                    .iter()
                    .map(|policy| ValidatingPolicy::read(policy, bindings))
                    .collect()
            })
    }
}

fn webhooks(configurations: &[Arc<Value>], _bindings: &[Arc<Value>]) -> Vec<Webhook> {
    configurations
        .iter()
        .flat_map(|configuration| Webhook::read_all(configuration))
        .collect()
}

/// Memoizes a value that is computed from the objects of one or two caches.
struct Memo<T>(RwLock<Memoized<T>>);

struct Memoized<T> {
    inputs: Vec<Arc<Entry>>,
    all: Arc<Vec<T>>,
}

impl<T> Default for Memo<T> {
    fn default() -> Self {
        Self(RwLock::new(Memoized {
            inputs: Vec::new(),
            all: Arc::default(),
        }))
    }
}

impl<T> Memo<T> {
    /// Returns the memoized value, or recomputes it with `make` if an object has changed.
    /// `make` gets the objects of both caches, sorted by name.
    fn current(
        &self,
        caches: [Option<&WatchCache>; 2],
        make: impl FnOnce(&[Arc<Value>], &[Arc<Value>]) -> Vec<T>,
    ) -> Arc<Vec<T>> {
        let count = |cache: Option<&WatchCache>| cache.map_or(0, WatchCache::len);
        {
            let memoized = self.0.read();
            if memoized.inputs.is_empty() && count(caches[0]) == 0 {
                return Arc::clone(&memoized.all);
            }
        }
        let list = |cache: Option<&WatchCache>| {
            cache
                .map(|cache| cache.list(&Filter::default()).0)
                .unwrap_or_default()
        };
        let first = list(caches[0]);
        let second = list(caches[1]);
        let entries = || first.iter().chain(&second);
        {
            let memoized = self.0.read();
            let same = memoized.inputs.len() == first.len() + second.len()
                && memoized
                    .inputs
                    .iter()
                    .zip(entries())
                    .all(|(a, b)| Arc::ptr_eq(a, b));
            if same {
                return Arc::clone(&memoized.all);
            }
        }
        let objects = |entries: &[Arc<Entry>]| entries.iter().map(|entry| entry.shared()).collect::<Vec<_>>();
        let all = Arc::new(make(&objects(&first), &objects(&second)));
        *self.0.write() = Memoized {
            inputs: entries().cloned().collect(),
            all: Arc::clone(&all),
        };
        all
    }
}
