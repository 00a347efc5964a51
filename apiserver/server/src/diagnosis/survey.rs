//! Walks through the objects of one diagnosis. It decodes one at a time, and rests as long as it works.

use super::sight::{Cached, MAX_WORK, Sight, is_namespaces};
use crate::cache::{Entry, Filter};
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::Resource;
use diagnosis_core::kind::{self, Kind};
use diagnosis_core::{
    Context, ESSENTIAL_PARTS, Findings, Gap, Lookup, Reference, Source, examine, is_settled, plane, related,
};
use jsontree::Value;
use kuberules::built_in;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// After this time, the rest is reported as a gap.
const TIME_LIMIT: Duration = Duration::from_secs(20);
const TIME_SLICE: Duration = Duration::from_millis(5);
/// The work for one namespace, so that it leaves time for the others.
const MAX_NAMESPACE_WORK: usize = 10 * MAX_WORK;
/// How many objects are reached from a subject.
const MAX_RELATED: usize = 20_000;
/// The kinds whose problems concern every namespace.
const CLUSTER_KINDS: [Kind<'_>; 4] = [
    kind::NODE,
    kind::API_SERVICE,
    kind::MUTATING_WEBHOOKS,
    kind::VALIDATING_WEBHOOKS,
];

pub(super) enum Subject {
    Cluster,
    /// One namespace and the cluster, or everything if the name is empty.
    Namespace(String),
    /// An empty namespace or name stands for all.
    Objects {
        resource: Arc<Resource>,
        namespace: String,
        name: String,
    },
}

pub(super) struct Survey<'a> {
    state: &'a State,
    sight: Sight<'a>,
    /// The namespace that is the subject, if one is.
    namespace: Option<String>,
    findings: Findings,
    work: BTreeMap<String, usize>,
    began: Instant,
    rested: Instant,
}

impl<'a> Survey<'a> {
    pub(super) async fn run(state: &'a State, user: &'a UserInfo, subject: &Subject) -> (Findings, Vec<Gap>) {
        let mut survey = Self {
            sight: Sight::new(state, user, !matches!(subject, Subject::Cluster)).await,
            namespace: match subject {
                Subject::Namespace(name) if !name.is_empty() => Some(name.clone()),
                _ => None,
            },
            findings: Findings::default(),
            work: BTreeMap::new(),
            began: Instant::now(),
            rested: Instant::now(),
            state,
        };
        if survey.cover(subject).await.is_none() {
            survey.sight.gap(
                "some objects",
                false,
                "there are too many for one diagnosis; ask again, or about less",
            );
        }
        if state.caches.are_stale() {
            survey.sight.gap(
                "recent changes",
                false,
                "this API server has lost contact with the store",
            );
        }
        (survey.findings, survey.sight.into_gaps())
    }

    /// This and the following methods return `None` when a limit of the whole diagnosis is reached.
    async fn cover(&mut self, subject: &Subject) -> Option<()> {
        let is_of_cluster = |cached: &Cached| {
            !cached.resource.custom && CLUSTER_KINDS.iter().any(|kind| kind.1 == cached.resource.kind)
        };
        let (for_cluster, others): (Vec<_>, Vec<_>) = self.sight.all().into_iter().partition(is_of_cluster);
        if !matches!(subject, Subject::Objects { .. }) {
            for cached in &for_cluster {
                self.scan(cached, "").await?;
            }
            let disabled = self.state.disabled_parts().unwrap_or_default();
            if ESSENTIAL_PARTS.into_iter().any(|part| disabled.contains(part)) {
                self.follow(vec![kind::NAMESPACE.named("", built_in::NAMESPACE)], false)
                    .await?;
            }
        }
        let namespace = match subject {
            Subject::Cluster => return Some(()),
            Subject::Namespace(namespace) => namespace,
            Subject::Objects { resource, name, .. } if is_namespaces(resource) && !name.is_empty() => name,
            Subject::Objects {
                resource,
                namespace,
                name,
            } => {
                let version = resource.api_version();
                let kind = Kind(&version, &resource.kind);
                if !name.is_empty() {
                    return self.follow(vec![kind.named(namespace, name)], true).await;
                }
                let cached = Cached {
                    cache: self.state.cache_of(resource),
                    resource: Arc::clone(resource),
                };
                let entries = self.list(&cached, namespace).await;
                let all: Vec<_> = entries
                    .iter()
                    .filter(|entry| !self.is_quiet(&cached, entry))
                    .map(|entry| kind.named(&entry.namespace, &entry.name))
                    .collect();
                return self.follow(all, false).await;
            }
        };
        if !namespace.is_empty() {
            self.follow(vec![kind::NAMESPACE.named("", namespace)], true)
                .await?;
        }
        if self
            .namespace
            .as_deref()
            .is_some_and(|name| name != built_in::NAMESPACE)
        {
            self.check_dns_settings().await?;
        }
        for cached in &others {
            if cached.resource.namespaced || namespace.is_empty() {
                self.scan(cached, namespace).await?;
            }
        }
        if namespace.is_empty() {
            self.scan_own_namespaces(&others).await?;
        }
        Some(())
    }

    /// The settings of DNS concern every namespace. It is no gap that a tenant can't read them.
    async fn check_dns_settings(&mut self) -> Option<()> {
        let Some(maps) = self.sight.by_kind(kind::CONFIG_MAP).cloned() else {
            return Some(());
        };
        loop {
            let rights = self.sight.rights.get_mut();
            if rights.may_read(&maps.resource, built_in::NAMESPACE, "") == Some(true) {
                break;
            }
            if !rights.complete().await {
                return Some(());
            }
        }
        let settings = kind::CONFIG_MAP.named(built_in::NAMESPACE, built_in::DNS_NAME);
        self.follow(vec![settings], false).await
    }

    /// For a user who may list pods only in some namespaces, scans there what couldn't be listed as a whole.
    async fn scan_own_namespaces(&mut self, kinds: &[Cached]) -> Option<()> {
        let [Some(pods), Some(namespaces)] =
            [kind::POD, kind::NAMESPACE].map(|kind| self.sight.by_kind(kind).cloned())
        else {
            return Some(());
        };
        if self.may_list(&pods, "").await {
            return Some(());
        }
        // The user needn't be allowed to list these: a name gets into the report only with an
        // object that may be read.
        for namespace in namespaces.cache.list(&Filter::default()).0 {
            self.throttle().await?;
            if !self.may_list(&pods, &namespace.name).await {
                continue;
            }
            for cached in kinds {
                if cached.resource.namespaced && !self.may_list(cached, "").await {
                    self.scan(cached, &namespace.name).await?;
                }
            }
        }
        Some(())
    }

    async fn may_list(&mut self, cached: &Cached, namespace: &str) -> bool {
        while !self.sight.is_allowed(&cached.resource, namespace, "") {
            if !self.sight.rights.get_mut().complete().await {
                return false;
            }
        }
        true
    }

    async fn list(&mut self, cached: &Cached, namespace: &str) -> Vec<Arc<Entry>> {
        self.sight.work.set(0);
        if !self.may_list(cached, namespace).await {
            return Vec::new();
        }
        let filter = Filter::for_object(namespace, "");
        if !self.sight.can_read(cached, namespace, "")
            && let Err(unreadable) = cached.cache.check_readable(&filter)
        {
            self.findings.add(plane::unreadable(
                &cached.resource.gvr.resource,
                &unreadable.to_string(),
            ));
        }
        cached.cache.list(&filter).0
    }

    fn is_quiet(&self, cached: &Cached, entry: &Entry) -> bool {
        self.sight.work.set(0);
        entry.is_settled.load(Ordering::Relaxed)
            && self
                .sight
                .events_of(&cached.resource.kind, &entry.namespace, &entry.name)
                .is_empty()
    }

    async fn scan(&mut self, cached: &Cached, namespace: &str) -> Option<()> {
        for entry in self.list(cached, namespace).await {
            self.throttle().await?;
            if self.is_quiet(cached, &entry) {
                continue;
            }
            if !entry.namespace.is_empty() && self.work.get(&entry.namespace) > Some(&MAX_NAMESPACE_WORK) {
                self.sight.gap(
                    &format!("parts of the namespace {}", entry.namespace),
                    false,
                    "it is too large; ask about single objects",
                );
                continue;
            }
            let object = entry.value();
            entry.is_settled.store(is_settled(&object), Ordering::Relaxed);
            if !self.is_quiet(cached, &entry) {
                self.examine(&object, false, false).await?;
                *self.work.entry(entry.namespace.clone()).or_default() +=
                    entry.size() + self.sight.work.get();
            }
        }
        Some(())
    }

    /// Examines these objects and all that they lead to.
    async fn follow(&mut self, mut queue: Vec<Reference>, mut is_subject: bool) -> Option<()> {
        let mut seen: BTreeSet<_> = queue.iter().cloned().collect();
        let mut is_complete = true;
        while let Some(next) = queue.pop() {
            self.throttle().await?;
            self.sight.work.set(0);
            let Lookup::Found(object) = self.sight.get(&next) else {
                if self.sight.rights.get_mut().complete().await {
                    queue.push(next);
                }
                continue;
            };
            for other in self
                .examine(&object, std::mem::take(&mut is_subject), true)
                .await?
            {
                if seen.len() >= MAX_RELATED {
                    is_complete = false;
                } else if seen.insert(other.clone()) {
                    queue.push(other);
                }
            }
        }
        is_complete.then_some(())
    }

    /// Applies the rules. With `follows`, returns the objects to go on with.
    async fn examine(&mut self, object: &Value, is_subject: bool, follows: bool) -> Option<Vec<Reference>> {
        loop {
            self.sight.work.set(0);
            let mut next = Vec::new();
            let found = {
                let context = Context {
                    source: &self.sight,
                    now: self.state.now(),
                };
                let mut found = examine(&context, object, is_subject);
                if let Some(namespace) = &self.namespace {
                    found.retain(|finding| finding.concerns(&context, namespace));
                }
                if follows {
                    next = related(&context, object, is_subject);
                    next.extend(found.iter().flat_map(|finding| finding.suspects()).cloned());
                }
                found
            };
            if self.sight.rights.get_mut().complete().await {
                self.throttle().await?;
                continue;
            }
            // The rules have then seen only a part of what they asked for.
            if self.sight.work.get() > MAX_WORK {
                self.sight.gap(
                    "some large objects",
                    false,
                    &format!("the {} relates to too much", Reference::to(object)),
                );
            } else {
                found.into_iter().for_each(|finding| self.findings.add(finding));
            }
            return Some(next);
        }
    }

    /// Simulated time stands still during a poll, so a simulation never rests.
    async fn throttle(&mut self) -> Option<()> {
        let worked = self.rested.elapsed();
        if worked >= TIME_SLICE {
            sleep(worked.min(Duration::from_secs(1))).await;
            self.rested = Instant::now();
        }
        (self.rested - self.began < TIME_LIMIT).then_some(())
    }
}
