//! The state that all requests share.

mod absences;
mod aggregation;
mod attempts;
mod configurations;
mod crds;
mod discovery;
mod impersonators;
mod quota_queues;
mod reachability;
mod readings;

pub(crate) use aggregation::{CachedDocument, GroupVersion, Remote};
pub(crate) use quota_queues::Waiting;
pub(crate) use readings::Pair;

use crate::admission_settings::AdmissionSettings;
use crate::authenticators::{Authenticators, TokenKeys};
use crate::authz::{Authorizer, Authorizers};
use crate::budget::{Budget, Pool};
use crate::cache::{Accounting, Caches, Decoding, Messages, WatchCache};
use crate::clock_check::ClockCheck;
use crate::config::{ApiServerConfig, Budgets};
use crate::drafts::Drafts;
use crate::metrics::{IssuanceCounts, PodSecurityCounts};
use crate::revocation::Revocations;
use crate::store::{EventLeases, StoreClient};
use absences::AbsenceCache;
use aggregation::Aggregation;
use apiserver_core::custom::Crd;
use apiserver_core::discovery::Catalog;
use apiserver_core::openapi::OpenApi;
use apiserver_core::{ApiError, Registry, Resource, tree};
use configurations::Configurations;
use crds::ServedCrds;
use discovery::Discovery;
use jiff::Timestamp;
use kuberules::built_in;
use parking_lot::{Mutex, RwLock};
use quota_queues::QuotaQueues;
use reachability::Reachability;
use readings::NodeReadings;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use support::Env;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The maximum number of concurrent list requests that read from the store.
/// Each copies its objects into memory, so further lists must wait.
const STORE_LISTS: usize = 4;

pub(crate) struct State {
    pub config: ApiServerConfig,
    pub env: Env,
    pub clock_check: ClockCheck,
    pub store: Arc<StoreClient>,
    pub caches: Arc<Caches>,
    pub messages: Arc<Messages>,
    pub drafts: Drafts,
    pub budget: Option<Arc<Budget>>,
    pub store_lists: Semaphore,
    pub event_leases: EventLeases,
    pub quotas: QuotaQueues,
    pub absences: AbsenceCache,
    pub attempts: attempts::Attempts,
    pub impersonators: impersonators::Impersonators,
    pub tokens: TokenKeys,
    pub revocations: Revocations,
    /// The configured external authenticators, and the chain of authorizers.
    pub authenticators: Authenticators,
    pub authorizers: Authorizers,
    /// The indexes of the RBAC and Node authorizers.
    pub authorizer: Authorizer,
    pub admission: AdmissionSettings,
    /// The aggregated API servers.
    pub aggregation: Aggregation,
    pub pod_security_counts: PodSecurityCounts,
    pub issuance_counts: IssuanceCounts,
    pub readings: NodeReadings,
    pub reachability: Reachability,
    /// The CRDs that are served.
    pub crds: ServedCrds,
    /// The cached OpenAPI documents and the registry version that they are for.
    /// They are rebuilt at the first request after a change.
    openapi: Mutex<Option<(u64, Arc<OpenApi>)>>,
    discovery: Mutex<Option<Arc<Discovery>>>,
    /// The admission webhooks and policies in effect.
    pub configurations: Configurations,
    pub webhooks: crate::webhook::Client,
    /// Whether the caches that admission reads are filled.
    pub admission_ready: AtomicBool,
    /// Ends watches and background work.
    pub cancel: CancellationToken,
    registry: RwLock<Served>,
    /// The name, group and cache of each resource that [`Self::filled`] has looked up.
    /// For these few, a map is slower.
    looked_up: RwLock<Vec<(String, String, Arc<WatchCache>)>>,
}

/// The registry of resources, and a counter of its changes.
struct Served {
    registry: Arc<Registry>,
    changes: u64,
}

impl State {
    pub(crate) fn new(
        config: ApiServerConfig,
        env: Env,
        store: Arc<StoreClient>,
        tokens: TokenKeys,
        (admission, budgets): (AdmissionSettings, Option<Budgets>),
        (authenticators, authorizers): (Authenticators, Authorizers),
        cancel: CancellationToken,
    ) -> Self {
        let budget = budgets.map(|budgets| Arc::new(Budget::new(budgets)));
        let accounting = budget.as_ref().map_or_else(Accounting::default, |budget| {
            Accounting::new(budget.ledger(Pool::Objects), budget.settings().memory_bytes)
        });
        let memory_bytes = budget
            .as_ref()
            .map_or(u64::MAX, |budget| budget.settings().memory_bytes);
        Self {
            messages: Arc::new(Messages::new(memory_bytes)),
            drafts: Drafts::default(),
            clock_check: ClockCheck::new(env.clone()),
            budget,
            caches: Arc::new(Caches::new(
                Arc::clone(&store),
                accounting,
                env.clone(),
                cancel.clone(),
            )),
            store,
            store_lists: Semaphore::new(STORE_LISTS),
            event_leases: EventLeases::default(),
            quotas: QuotaQueues::default(),
            absences: AbsenceCache::default(),
            attempts: attempts::Attempts::default(),
            impersonators: impersonators::Impersonators::default(),
            tokens,
            revocations: Revocations::default(),
            authenticators,
            authorizers,
            authorizer: Authorizer::new(),
            admission,
            aggregation: Aggregation::default(),
            pod_security_counts: PodSecurityCounts::default(),
            issuance_counts: IssuanceCounts::default(),
            readings: NodeReadings::default(),
            reachability: Reachability::default(),
            crds: ServedCrds::default(),
            openapi: Mutex::default(),
            discovery: Mutex::default(),
            configurations: Configurations::default(),
            webhooks: crate::webhook::Client::default(),
            admission_ready: AtomicBool::new(false),
            cancel,
            registry: RwLock::new(Served {
                registry: Arc::new(Registry::built_in()),
                changes: 0,
            }),
            looked_up: RwLock::default(),
            config,
            env,
        }
    }

    pub(crate) fn registry(&self) -> Arc<Registry> {
        let served = self.registry.read();
        Arc::clone(&served.registry)
    }

    /// Changes the registry. Requests in progress continue with the previous registry.
    pub(crate) fn change_registry(&self, change: impl FnOnce(&mut Registry)) {
        let mut served = self.registry.write();
        served.changes += 1;
        change(Arc::make_mut(&mut served.registry));
    }

    /// Returns the discovery of the current registry and aggregated servers.
    pub(crate) fn discovery(&self) -> Arc<Discovery> {
        let mut known = self.discovery.lock();
        let (registry, remotes) = (self.registry(), Arc::clone(&self.aggregation.remotes.read()));
        known.take_if(|known| !known.is_of(&registry, &remotes));
        Arc::clone(known.get_or_insert_with(|| Arc::new(Discovery::new(registry, remotes))))
    }

    /// Returns the OpenAPI documents for the current registry.
    pub(crate) fn openapi(&self) -> Arc<OpenApi> {
        let (registry, changes) = {
            let served = self.registry.read();
            (Arc::clone(&served.registry), served.changes)
        };
        let mut known = self.openapi.lock();
        let documents = match &*known {
            Some((of, documents)) if *of >= changes => return Arc::clone(documents),
            Some((_, before)) => before.changed(Catalog::new(&registry)),
            None => OpenApi::new(Catalog::new(&registry)),
        };
        let documents = Arc::new(documents.with_parts(self.aggregation.documents.parts()));
        *known = Some((changes, Arc::clone(&documents)));
        documents
    }

    /// Returns the `host:port` at which clients reach this replica.
    pub(crate) fn advertised(&self) -> String {
        format!(
            "{}:{}",
            self.config.advertise_address,
            self.config.advertise_port.unwrap_or(6443)
        )
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.env.clock.now()
    }

    /// Returns the watch cache of a resource. Resources that share their stored objects share one cache.
    pub(crate) fn cache_of(&self, resource: &Resource) -> Arc<WatchCache> {
        self.cache_since(resource, 0)
    }

    /// Like [`Self::cache_of`], but a cache that isn't running yet starts at an earlier revision. It is
    /// outdated until it has caught up, so this isn't for resources that authorization or admission read.
    pub(crate) fn cache_since(&self, resource: &Resource, revision: i64) -> Arc<WatchCache> {
        let crd = self.current_crd(resource);
        let decoding_id = crd.as_ref().map_or_else(String::new, |crd| crd.spec_id());
        let prefix = resource.key_prefix("");
        self.caches.cache(&prefix, &prefix, &decoding_id, revision, || {
            self.decoding_of(resource)
        })
    }

    /// Returns the current CRD of a custom resource, which may have changed since the request
    /// looked the resource up.
    fn current_crd(&self, resource: &Resource) -> Option<Arc<Crd>> {
        let found = &resource.defined_by.as_ref()?.definition;
        let registry = self.registry();
        let present = registry
            .get(&resource.gvr)
            .and_then(|present| present.defined_by.as_ref());
        Some(Arc::clone(present.map_or(found, |version| &version.definition)))
    }

    /// Returns how the cache decodes the stored objects of a resource.
    pub(crate) fn decoding_of(&self, resource: &Resource) -> Decoding {
        let crd = self.current_crd(resource);
        let rule = match &crd {
            Some(crd) => crd.cached_fields(),
            None => self
                .registry()
                .storage_of(resource)
                .map_or(&resource.field_rule, |stored| &stored.field_rule)
                .clone(),
        };
        Decoding::new(rule, crd)
    }

    /// Looks up a built-in resource in version `v1`.
    pub(crate) fn built_in(&self, group: &str, resource: &str) -> Result<Arc<Resource>, ApiError> {
        let found = self.registry().lookup(group, "v1", resource).cloned();
        found.ok_or_else(|| ApiError::internal(format!("the built-in resource {resource} is missing")))
    }

    /// Returns the cache of a built-in resource once it is filled, for the server's own lookups.
    pub(crate) async fn filled(&self, group: &str, resource: &str) -> Result<Arc<WatchCache>, ApiError> {
        let cache = self.built_in_cache(group, resource)?;
        self.caches.ready(&cache).await?;
        Ok(cache)
    }

    fn built_in_cache(&self, group: &str, resource: &str) -> Result<Arc<WatchCache>, ApiError> {
        if let Some((_, of, cache)) = self.looked_up.read().iter().find(|known| known.0 == resource)
            && of == group
            && !cache.is_closed()
        {
            return Ok(Arc::clone(cache));
        }
        let cache = self.cache_of(&*self.built_in(group, resource)?);
        let mut looked_up = self.looked_up.write();
        looked_up.retain(|known| known.0 != resource);
        looked_up.push((resource.to_owned(), group.to_owned(), Arc::clone(&cache)));
        Ok(cache)
    }

    /// Returns the built-in parts that are turned off, or `None` if the list can't be read.
    pub(crate) fn disabled_parts(&self) -> Option<built_in::Disabled> {
        let resource = self.built_in("", "namespaces").ok()?;
        let namespace = self.cache_of(&resource).get(built_in::NAMESPACE)?.value();
        let list = tree::annotation(&namespace, built_in::ANNOTATION);
        list.unwrap_or("").parse().ok()
    }
}
