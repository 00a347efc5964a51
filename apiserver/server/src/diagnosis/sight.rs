//! The watch caches as one user may see them. Each read that is refused or fails becomes a gap.

use super::denials;
use super::rights::Rights;
use crate::cache::{Entry, Filter, WatchCache, key_of};
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::Resource;
use base64::Engine as _;
use diagnosis_core::kind::{self, Kind};
use diagnosis_core::{Attempt, Failures, Gap, Lookup, Reference, Source};
use jiff::Timestamp;
use jsontree::Value;
use kuberules::built_in::Disabled;
use kuberules::selector::{Operator, Selector};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long caches that have just been started may take to fill.
const FILL_TIMEOUT: Duration = Duration::from_secs(3);
/// The work that the rules may spend on one object. Decoding a byte is one unit, and so many are a lookup.
pub(super) const MAX_WORK: usize = 24 << 20;
const LOOKUP: usize = 100;
/// The newest Events of an object that are read.
const MAX_EVENTS: usize = 16;
const MAX_INDEXES: usize = 8;
const FORBIDDEN: &str = "you may not read them";

type Index = BTreeMap<String, Vec<Arc<Entry>>>;

#[derive(Clone)]
pub(super) struct Cached {
    pub resource: Arc<Resource>,
    pub cache: Arc<WatchCache>,
}

pub(super) struct Sight<'a> {
    state: &'a State,
    pub rights: RefCell<Rights<'a>>,
    /// One version of each stored resource, by the name of its kind.
    kinds: BTreeMap<String, Vec<Cached>>,
    /// The work for the present object.
    pub work: Cell<usize>,
    gaps: RefCell<BTreeMap<String, Gap>>,
    /// The Events of each namespace, by the name of their object.
    events: RefCell<BTreeMap<String, Index>>,
    /// The objects below a prefix, by the value of a label. Without it, each Service would search all pods.
    by_label: RefCell<BTreeMap<(String, String), Index>>,
    unreachable: Vec<(String, String)>,
}

pub(super) fn is_namespaces(resource: &Resource) -> bool {
    !resource.custom && resource.kind == kind::NAMESPACE.1
}

/// A cluster has several times as many Events as pods, so the few that the rules read have a
/// cache of their own.
fn cache_of(state: &State, resource: &Resource) -> Arc<WatchCache> {
    if !resource.is_events() {
        return state.cache_of(resource);
    }
    let prefix = resource.key_prefix("");
    state.caches.cache("notable events", &prefix, "", 0, || {
        let mut decoding = state.decoding_of(resource);
        decoding.only = Some(diagnosis_core::is_notable);
        decoding
    })
}

impl<'a> Sight<'a> {
    /// Events have no cache until somebody needs one, so they can be left out.
    pub(super) async fn new(state: &'a State, user: &'a UserInfo, with_events: bool) -> Self {
        let mut kinds: BTreeMap<String, Vec<Cached>> = BTreeMap::new();
        let registry = state.registry();
        // A CRD needn't serve its storage version.
        for resource in registry
            .stored()
            .chain(registry.iter().filter(|resource| resource.custom))
        {
            let known = kinds.entry(resource.kind.clone()).or_default();
            if (with_events || !resource.is_events())
                && known
                    .iter()
                    .all(|other| other.resource.gvr.group != resource.gvr.group)
            {
                known.push(Cached {
                    resource: Arc::clone(resource),
                    cache: cache_of(state, resource),
                });
            }
        }
        let deadline = tokio::time::Instant::now() + FILL_TIMEOUT;
        let all: Vec<&Cached> = kinds.values().flatten().collect();
        for cached in all {
            // A cache that isn't filled becomes a gap when it is read.
            let _ = cached
                .cache
                .ready(deadline.saturating_duration_since(tokio::time::Instant::now()))
                .await;
        }
        Self {
            rights: RefCell::new(Rights::new(state, user)),
            work: Cell::new(0),
            gaps: RefCell::default(),
            events: RefCell::default(),
            by_label: RefCell::default(),
            unreachable: state.reachability.unreachable(),
            state,
            kinds,
        }
    }

    pub(super) fn all(&self) -> Vec<Cached> {
        self.kinds
            .values()
            .flatten()
            .filter(|cached| !cached.resource.is_events())
            .cloned()
            .collect()
    }

    pub(super) fn by_kind(&self, kind: Kind<'_>) -> Option<&Cached> {
        self.kinds
            .get(kind.1)?
            .iter()
            .find(|cached| cached.resource.gvr.group == kind.group())
    }

    pub(super) fn gap(&self, what: &str, forbidden: bool, reason: &str) {
        self.gaps
            .borrow_mut()
            .entry(what.to_owned())
            .or_insert_with(|| Gap {
                what: what.to_owned(),
                reason: reason.to_owned(),
                forbidden,
            });
    }

    pub(super) fn into_gaps(self) -> Vec<Gap> {
        self.gaps.into_inner().into_values().collect()
    }

    /// Whether the user may read an object, or list them if `name` is empty.
    pub(super) fn is_allowed(&self, resource: &Resource, namespace: &str, name: &str) -> bool {
        // As in a request's path, a Namespace is in itself.
        let namespace = if is_namespaces(resource) { name } else { namespace };
        let allowed = self.rights.borrow_mut().may_read(resource, namespace, name);
        if allowed == Some(false) {
            self.gap(&resource.gvr.resource, true, FORBIDDEN);
        }
        allowed == Some(true)
    }

    /// Whether the read is allowed, and would show all that exists.
    pub(super) fn can_read(&self, cached: &Cached, namespace: &str, name: &str) -> bool {
        if !self.spend(LOOKUP) || !self.is_allowed(&cached.resource, namespace, name) {
            return false;
        }
        let failure = match cached.cache.check_readable(&Filter::for_object(namespace, name)) {
            Err(unreadable) => unreadable.to_string(),
            Ok(()) if cached.cache.revision() == 0 => "this API server hasn't loaded them yet".to_owned(),
            Ok(()) => return true,
        };
        self.gap(&cached.resource.gvr.resource, false, &failure);
        false
    }

    /// Returns whether the work is within the limit.
    fn spend(&self, work: usize) -> bool {
        self.work.set(self.work.get().saturating_add(work));
        self.work.get() <= MAX_WORK
    }

    fn decode(&self, entry: &Entry) -> Option<Value> {
        self.spend(entry.size()).then(|| entry.value())
    }

    /// Returns the Events that matter about the objects of this name, the newest first.
    pub(super) fn events_of(&self, kind: &str, namespace: &str, name: &str) -> Vec<Arc<Entry>> {
        let home = if namespace.is_empty() {
            "default"
        } else {
            namespace
        };
        // A tenant may read its Namespace, but not the Events about it. That says nothing about those in it.
        if namespace.is_empty()
            && let Some(events) = self.by_kind(kind::EVENT)
            && self.rights.borrow_mut().may_read(&events.resource, home, "") == Some(false)
        {
            self.gap("the events of cluster-scoped objects", true, FORBIDDEN);
            return Vec::new();
        }
        let mut all = self.events.borrow_mut();
        if !all.contains_key(home) {
            let Some(events) = self
                .by_kind(kind::EVENT)
                .filter(|events| self.can_read(events, home, ""))
            else {
                return Vec::new();
            };
            let mut entries = events.cache.list(&Filter::namespace(home)).0;
            entries.sort_by_key(|event| std::cmp::Reverse(event.revision));
            all.insert(
                home.to_owned(),
                index(entries, &|event| event.fields.get("involvedObject.name")),
            );
        }
        let named = all[home].get(name).into_iter().flatten();
        named
            .filter(|event| event.fields.get("involvedObject.kind") == Some(kind))
            .take(MAX_EVENTS)
            .cloned()
            .collect()
    }

    /// Returns at least the objects that match.
    fn candidates(&self, cached: &Cached, namespace: &str, selector: &Selector) -> Vec<Arc<Entry>> {
        let list = || {
            let entries = cached.cache.list(&Filter::for_object(namespace, "")).0;
            self.spend(entries.len() * LOOKUP / 10);
            entries
        };
        let Some(label) = selector
            .requirements
            .iter()
            .find(|one| one.operator == Operator::Equals)
        else {
            return list();
        };
        let mut indexes = self.by_label.borrow_mut();
        if indexes.len() > MAX_INDEXES {
            indexes.clear();
        }
        let by_value = indexes
            .entry((cached.resource.key_prefix(namespace), label.key.clone()))
            .or_insert_with(|| index(list(), &|entry| entry.labels.get(&label.key).map(String::as_str)));
        label
            .values
            .iter()
            .filter_map(|value| by_value.get(value))
            .flatten()
            .cloned()
            .collect()
    }
}

fn index(entries: Vec<Arc<Entry>>, value_of: &dyn Fn(&Entry) -> Option<&str>) -> Index {
    let mut index = Index::new();
    for entry in entries {
        if let Some(value) = value_of(&entry).map(str::to_owned) {
            index.entry(value).or_default().push(entry);
        }
    }
    index
}

impl Source for Sight<'_> {
    fn get(&self, object: &Reference) -> Lookup {
        let Some(cached) = self.by_kind(object.kind()) else {
            return Lookup::Unknown;
        };
        let namespace = if cached.resource.namespaced {
            object.namespace.as_str()
        } else {
            ""
        };
        // Users write references, so a name could otherwise spell the key of another object.
        let is_complete = !object.name.is_empty() && cached.resource.namespaced != namespace.is_empty();
        if !is_complete
            || object.name.contains('/')
            || namespace.contains('/')
            || !self.can_read(cached, namespace, &object.name)
        {
            return Lookup::Unknown;
        }
        match cached.cache.get(&key_of(namespace, &object.name)) {
            Some(entry) => self.decode(&entry).map_or(Lookup::Unknown, Lookup::Found),
            None if cached.resource.is_events() => Lookup::Unknown,
            None => Lookup::Absent,
        }
    }

    fn select(&self, kind: Kind<'_>, namespace: &str, selector: &Selector) -> Option<Vec<Reference>> {
        let cached = self
            .by_kind(kind)
            .filter(|cached| self.can_read(cached, namespace, ""))?;
        let candidates = self.candidates(cached, namespace, selector);
        let matching = candidates.iter().filter(|entry| selector.matches(&entry.labels));
        self.spend(candidates.len() * (LOOKUP + selector.size()))
            .then(|| {
                matching
                    .map(|entry| kind.named(&entry.namespace, &entry.name))
                    .collect()
            })
    }

    fn events(&self, object: &Reference) -> Vec<Value> {
        self.events_of(&object.kind, &object.namespace, &object.name)
            .iter()
            .filter_map(|event| self.decode(event))
            .collect()
    }

    fn failures(&self, object: &Reference, attempt: Attempt) -> Vec<Failures> {
        match attempt {
            // Denials show what an account's bindings lack.
            Attempt::Request => match self.by_kind(kind::ROLE_BINDING) {
                Some(bindings) if self.is_allowed(&bindings.resource, &object.namespace, "") => {
                    denials::lasting(self.state, object)
                }
                _ => Vec::new(),
            },
            Attempt::Dial => {
                let failed = self.unreachable.iter().filter(|(node, _)| *node == object.name);
                failed
                    .map(|(_, error)| Failures {
                        error: error.clone(),
                        ..Failures::default()
                    })
                    .collect()
            }
            _ => self.state.attempts.failures(attempt, object),
        }
    }

    // This needs no permission: any pod can observe which parts work.
    fn disabled_parts(&self) -> Option<Disabled> {
        let disabled = self.state.disabled_parts();
        if disabled.is_none() {
            self.gap(
                "the list of disabled parts",
                false,
                "the Namespace kube-system has no readable one",
            );
        }
        disabled
    }

    fn expiry(&self, chain: &str) -> Option<Timestamp> {
        let pem = base64::engine::general_purpose::STANDARD.decode(chain).ok()?;
        let chain = pem::parse_many(pem).ok()?;
        let first = chain.iter().find(|block| block.tag() == "CERTIFICATE")?;
        let (_, certificate) = x509_parser::parse_x509_certificate(first.contents()).ok()?;
        Some(Timestamp::from_second(certificate.validity().not_after.timestamp()).unwrap_or(Timestamp::MAX))
    }
}
