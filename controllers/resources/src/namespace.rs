//! Namespace: deletes the contents of a namespace that is being deleted, then removes its finalizer.

mod plan;

pub use plan::{Contents, Item, Observed, plan};

use crate::discovery::{Discovered, discover, list_metadata};
use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, SyncError, Watches};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How many resources are listed concurrently for one namespace.
const CONCURRENT_LISTS: usize = 16;
/// The time in which all API servers learn of a deletion, and finish the creations that they have admitted.
/// Source: `namespaceDeletionGracePeriod` (1.36).
const GRACE_PERIOD: Duration = Duration::from_secs(5);

pub struct NamespaceController {
    namespaces: Cache<Namespace>,
    /// The uid of each terminating namespace, and when this process first handled it.
    noticed: Mutex<BTreeMap<String, (String, Instant)>>,
}

impl NamespaceController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            namespaces: informers.of(),
            noticed: Mutex::default(),
        }
    }

    fn grace_left(&self, namespace: &Namespace) -> Duration {
        let meta = &namespace.metadata;
        let mut noticed = self.noticed.lock();
        let known = noticed.get(meta.name()).filter(|(uid, _)| uid == meta.uid());
        let since = known.map_or_else(Instant::now, |(_, since)| *since);
        noticed.insert(meta.name().to_owned(), (meta.uid().to_owned(), since));
        GRACE_PERIOD.saturating_sub(since.elapsed())
    }

    async fn observe(&self, namespace: Arc<Namespace>, context: &Context) -> Result<Observed, SyncError> {
        let grace_left = if context.injected_bug.is(support::Bug::NamespaceGoesAtOnce) {
            Duration::ZERO
        } else {
            self.grace_left(&namespace)
        };
        let resources = discover(&context.client).await?;
        let name = namespace.metadata.name().to_owned();
        let wanted = resources
            .all
            .into_iter()
            .filter(|found| found.namespaced && found.can("list") && found.can("delete"));
        let contents: Vec<Contents> = stream::iter(wanted)
            .map(|found| contents(context, &name, found))
            .buffered(CONCURRENT_LISTS)
            .try_collect()
            .await?;
        Ok(Observed {
            namespace,
            contents: contents
                .into_iter()
                .filter(|contents| !contents.items.is_empty())
                .filter(|_| !context.injected_bug.is(support::Bug::NamespaceLeavesObjects))
                .collect(),
            grace_left,
            undiscovered: resources.failed,
            failed: context.failure.clone(),
            now: context.now,
        })
    }
}

async fn contents(context: &Context, namespace: &str, found: Discovered) -> Result<Contents, SyncError> {
    let items = list_metadata(&context.client, &found, namespace, |item| {
        Some(Item {
            name: item.metadata.name().to_owned(),
            uid: item.metadata.uid().to_owned(),
            terminating: item.metadata.is_terminating(),
            finalizers: item.metadata.finalizers.unwrap_or_default(),
        })
    })
    .await?;
    Ok(Contents {
        items,
        by_collection: found.can("deletecollection"),
        resource: found.resource,
    })
}

impl Controller for NamespaceController {
    fn name(&self) -> &'static str {
        "namespace-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.namespaces);
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            let dying =
                |namespace: &Namespace| namespace.metadata.is_terminating() && plan::is_held(namespace);
            if !self
                .namespaces
                .get(key)
                .is_some_and(|namespace| dying(&namespace))
            {
                self.noticed.lock().remove(&key.name);
                return Ok(Plan::nothing());
            }
            // Read the namespace from the API server, because the cached one may have been replaced by a new
            // namespace with the same name, whose contents must not be deleted. Source: `Delete` of
            // `namespaced_resources_deleter.go` (1.36).
            let api = Api::<Namespace>::all(context.client.clone());
            match api.get_opt(&key.name).await? {
                Some(namespace) if dying(&namespace) => {
                    Ok(plan(&self.observe(Arc::new(namespace), context).await?))
                }
                _ => Ok(Plan::nothing()),
            }
        })
    }
}
