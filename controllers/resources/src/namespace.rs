//! Namespace: deletes the contents of a namespace that is being deleted, then removes its finalizer.

mod empty_resources;
mod plan;

pub use plan::{Contents, Item, Observed, Unlisted, plan};

use crate::discovery::{Discovered, discover, list_metadata};
use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, SyncError, Urgency, Watches};
use empty_resources::EmptyResources;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use kubeclient::error_message;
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
            namespaces: informers.cache(),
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
        let empty = EmptyResources::read(&context.client, &name).await;
        let wanted = resources
            .all
            .into_iter()
            .filter(|found| found.namespaced && found.can("list") && found.can("delete"))
            .filter(|found| !empty.contains(&found.resource));
        let lists: Vec<Result<Contents, Unlisted>> = stream::iter(wanted)
            .map(|found| contents(context, &name, found))
            .buffered(CONCURRENT_LISTS)
            .collect()
            .await;
        let mut remaining = Vec::new();
        let mut unlisted = Vec::new();
        for list in lists {
            match list {
                Ok(listed) if listed.items.is_empty() => {}
                Ok(listed) => remaining.push(listed),
                Err(failure) => unlisted.push(failure),
            }
        }
        if context.injected_bug.is(support::Bug::NamespaceLeavesObjects) {
            remaining.clear();
        }
        Ok(Observed {
            namespace,
            contents: context.rotated_after_failure(remaining),
            unlisted,
            grace_left,
            undiscovered: resources.failed,
            failed: context.failure.clone(),
            now: context.now,
        })
    }
}

fn is_dying(namespace: &Namespace) -> bool {
    namespace.metadata.is_terminating() && plan::is_held(namespace)
}

async fn contents(context: &Context, namespace: &str, found: Discovered) -> Result<Contents, Unlisted> {
    let items = list_metadata(&context.client, &found, namespace, |item| {
        Some(Item {
            name: item.metadata.name().to_owned(),
            uid: item.metadata.uid().to_owned(),
            terminating: item.metadata.is_terminating(),
            finalizers: item.metadata.finalizers.unwrap_or_default(),
        })
    })
    .await
    .map_err(|error| Unlisted {
        resource: found.resource.clone(),
        message: error_message(&error),
    })?;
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
        // A changed status causes no pass. Its messages may differ each time, so passes would never pause.
        watches.objects_paced(&self.namespaces, |change| match (&change.old, &change.new) {
            (Some(old), Some(new))
                if old.metadata.uid == new.metadata.uid && is_dying(old) == is_dying(new) =>
            {
                Urgency::Never
            }
            _ => Urgency::Now,
        });
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            if !self
                .namespaces
                .get(key)
                .is_some_and(|namespace| is_dying(&namespace))
            {
                self.noticed.lock().remove(&key.name);
                return Ok(Plan::nothing());
            }
            // Read the namespace from the API server, because the cached one may have been replaced by a new
            // namespace with the same name, whose contents must not be deleted. Source: `Delete` of
            // `namespaced_resources_deleter.go` (1.36).
            let api = Api::<Namespace>::all(context.client.clone());
            match api.get_opt(&key.name).await? {
                Some(namespace) if is_dying(&namespace) => {
                    Ok(plan(&self.observe(Arc::new(namespace), context).await?))
                }
                _ => Ok(Plan::nothing()),
            }
        })
    }
}
