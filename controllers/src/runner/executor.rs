//! Executes the actions of a plan as API requests.

use super::cache::{Expectation, version};
use super::fence::Fence;
use super::outcomes;
use crate::action::{Action, Body, Deletion, Note, Propagation, Target};
use crate::object::{Key, MetaView, ResourceType};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::Client;
use kube::api::{
    DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams, Preconditions, PropagationPolicy,
};
use kube::core::{ObjectMeta, Request, Status};
use kubeclient::{EventKind, EventRecorder, LeadershipLost};
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;
use support::Sabotage;
use tokio::time::Instant;

const FIELD_MANAGER: &str = "kube-controller-manager";
/// The largest batch of the slow start, and so the number of concurrent requests of a plan.
const BATCH_MAX: usize = 64;
/// Once a write was rejected, a sweep that has run this long starts no further batch. Each rejection may take
/// as long as a webhook's timeout.
const SWEEP_PATIENCE: Duration = Duration::from_secs(2);
/// Event messages are truncated to this length. They may quote whole fields, and the recorder keeps thousands.
const MESSAGE_CHARS: usize = 4096;

#[derive(Debug, thiserror::Error)]
pub enum ExecuteError {
    /// The plan was based on an outdated view.
    #[error("the plan is outdated: {0}")]
    Stale(String),
    /// The namespace is being deleted, so there is nothing to do in it any more.
    #[error("namespace terminating")]
    NamespaceTerminating,
    #[error("{}", .0.message)]
    Refused(Box<Status>),
    #[error("request failed")]
    Transport(#[source] kube::Error),
    #[error("failed to build the API request")]
    Build(#[from] kube::core::request::Error),
    #[error(transparent)]
    LeadershipLost(#[from] LeadershipLost),
}

impl ExecuteError {
    /// Whether the error affects only this object, so that writes to others may still succeed.
    fn concerns_one_object(&self) -> bool {
        matches!(self, Self::Refused(status) if status.code != 429)
    }
}

pub(super) type Written = Vec<(ResourceType, Key, Expectation)>;

/// The fence for the writes of a plan, and the owner that gets events about them.
#[derive(Clone, Copy)]
pub(super) struct Mandate<'a> {
    pub fence: &'a Fence,
    /// The object that gets an event for each pod, claim and Job that is created or deleted.
    pub owner: Option<&'a ObjectReference>,
}

/// The fields of an API response that the executor needs.
#[derive(Deserialize)]
struct Answer {
    #[serde(default)]
    kind: String,
    #[serde(default)]
    metadata: ObjectMeta,
}

pub struct Executor {
    client: Client,
    events: EventRecorder,
    sabotage: Sabotage,
}

impl Executor {
    pub fn new(client: Client, events: EventRecorder, sabotage: Sabotage) -> Self {
        Self {
            client,
            events,
            sabotage,
        }
    }

    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Performs an action. The writes that succeeded are added to `written` even if a later part fails.
    pub(super) fn perform<'a>(
        &'a self,
        action: &'a Action,
        mandate: Mandate<'a>,
        written: &'a mut Written,
    ) -> BoxFuture<'a, Result<(), ExecuteError>> {
        async move {
            let fence = mandate.fence;
            match action {
                Action::Record(note) => self.record(note),
                Action::Batch(members) => return self.batch(members, |_| false, mandate, written).await,
                Action::Sweep(members) => {
                    let goes_on = ExecuteError::concerns_one_object;
                    return self.batch(members, goes_on, mandate, written).await;
                }
                Action::Verify(target) => self.verify(target).await?,
                Action::Delete(deletion) => {
                    let done = self.delete(deletion, fence).await;
                    self.tell(mandate.owner, action, &done);
                    written.extend(done?);
                }
                Action::DeletePath(path) => {
                    let request = http::Request::delete(path).body(Vec::new());
                    let request = request.map_err(kube::core::request::Error::BuildRequest)?;
                    match fence.write(self.client.request_text(request)).await? {
                        Ok(_) => {}
                        // A 404 means that nothing was deleted here, so it is reported as a failure, not as
                        // an outdated plan.
                        Err(kube::Error::Api(status)) if status.code == 404 => {
                            return Err(ExecuteError::Refused(status));
                        }
                        Err(error) => return Err(refusal(error)),
                    }
                }
                Action::DeleteCollection { resource, namespace } => {
                    let (all, list) = (DeleteParams::default(), ListParams::default());
                    let request = urls(resource, namespace).delete_collection(&all, &list)?;
                    match fence.write(self.client.request_text(request)).await? {
                        Ok(_) => {}
                        Err(kube::Error::Api(status)) if status.code == 404 => {}
                        Err(error) => return Err(refusal(error)),
                    }
                }
                Action::Create(_)
                | Action::Update(_)
                | Action::UpdateStatus(_)
                | Action::UpdateSubresource(..)
                | Action::Patch { .. } => {
                    let done = self.write(action, fence).await;
                    self.tell(mandate.owner, action, &done);
                    written.extend(done?);
                }
            }
            Ok(())
        }
        .boxed()
    }

    /// Runs `members` in batches of 1, 2, 4, ..., so that a request that always fails is only tried once. An
    /// error for which `goes_on` is true doesn't stop later batches, and is returned at the end.
    /// Source: `slowStartBatch` (1.36).
    async fn batch(
        &self,
        members: &[Action],
        goes_on: fn(&ExecuteError) -> bool,
        mandate: Mandate<'_>,
        written: &mut Written,
    ) -> Result<(), ExecuteError> {
        let mut rest = members;
        let mut size = 1;
        let mut passed = None;
        let began = Instant::now();
        while !rest.is_empty() && (passed.is_none() || began.elapsed() < SWEEP_PATIENCE) {
            let (now, later) = rest.split_at(size.min(rest.len()));
            let attempts = now.iter().map(|member| async move {
                let mut wrote = Written::new();
                let done = self.perform(member, mandate, &mut wrote).await;
                (wrote, done)
            });
            let mut failed = None;
            for (wrote, done) in join_all(attempts).await {
                written.extend(wrote);
                if let Err(error) = done {
                    let first = if goes_on(&error) { &mut passed } else { &mut failed };
                    first.get_or_insert(error);
                }
            }
            if let Some(error) = failed {
                return Err(error);
            }
            rest = later;
            size = (size * 2).min(BATCH_MAX);
        }
        passed.map_or(Ok(()), Err)
    }

    async fn write(&self, action: &Action, fence: &Fence) -> Result<Written, ExecuteError> {
        let post = PostParams {
            dry_run: false,
            field_manager: Some(FIELD_MANAGER.to_owned()),
        };
        let (resource, namespace) = match action {
            Action::Patch { target, .. } => (&target.resource, &target.key.namespace),
            Action::Create(body)
            | Action::Update(body)
            | Action::UpdateStatus(body)
            | Action::UpdateSubresource(body, _) => (&body.resource, &body.key.namespace),
            _ => return Ok(Written::new()),
        };
        let urls = urls(resource, namespace);
        let bytes = |body: &Body| body.value.to_string().into_bytes();
        let request = match action {
            Action::Create(body) => urls.create(&post, bytes(body))?,
            Action::Update(body) => urls.replace(&body.key.name, &post, bytes(body))?,
            Action::UpdateStatus(body) => {
                urls.replace_subresource("status", &body.key.name, &post, bytes(body))?
            }
            Action::UpdateSubresource(body, name) => {
                urls.replace_subresource(name, &body.key.name, &post, bytes(body))?
            }
            Action::Patch {
                target,
                patch,
                subresource,
            } => {
                let params = PatchParams {
                    field_manager: Some(FIELD_MANAGER.to_owned()),
                    ..PatchParams::default()
                };
                let patch: Patch<&Value> = Patch::Merge(patch);
                match subresource {
                    Some(name) => urls.patch_subresource(name, &target.key.name, &params, &patch)?,
                    None => urls.patch(&target.key.name, &params, &patch)?,
                }
            }
            _ => return Ok(Written::new()),
        };
        let answer: Answer = fence
            .write(self.client.request(request))
            .await?
            .map_err(refusal)?;
        let key = Key::new(namespace, answer.metadata.name());
        let expectation = if answer.metadata.is_terminating() {
            Expectation::VersionOrGone
        } else {
            Expectation::Version
        };
        Ok(version(answer.metadata.resource_version())
            .map(|at| (resource.clone(), key, expectation(at)))
            .into_iter()
            .collect())
    }

    async fn delete(&self, deletion: &Deletion, fence: &Fence) -> Result<Written, ExecuteError> {
        let target = &deletion.target;
        let params = DeleteParams {
            grace_period_seconds: if self.sabotage.is(support::Bug::DeletesByForce) {
                Some(0)
            } else {
                deletion.grace_seconds
            },
            propagation_policy: deletion.propagation.map(|propagation| match propagation {
                Propagation::Background => PropagationPolicy::Background,
                Propagation::Foreground => PropagationPolicy::Foreground,
                Propagation::Orphan => PropagationPolicy::Orphan,
            }),
            preconditions: Some(Preconditions {
                uid: Some(target.uid.clone()).filter(|uid| !uid.is_empty()),
                resource_version: deletion.resource_version.clone(),
            }),
            ..DeleteParams::default()
        };
        let request = urls(&target.resource, &target.key.namespace).delete(&target.key.name, &params)?;
        match fence.write(self.client.request_text(request)).await? {
            Ok(_) => {}
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            Err(error) => return Err(refusal(error)),
        }
        let gone = Expectation::Deletion(target.uid.clone());
        Ok(vec![(target.resource.clone(), target.key.clone(), gone)])
    }

    async fn verify(&self, target: &Target) -> Result<(), ExecuteError> {
        let request =
            urls(&target.resource, &target.key.namespace).get(&target.key.name, &GetParams::default())?;
        let answer: Answer = self.client.request(request).await.map_err(refusal)?;
        if answer.metadata.uid() == target.uid && !answer.metadata.is_terminating() {
            return Ok(());
        }
        let (kind, key) = (&target.resource.kind, &target.key);
        tracing::debug!(answer.kind, "the object was replaced or is being deleted");
        Err(ExecuteError::Stale(format!(
            "{kind} {key} was replaced or is being deleted"
        )))
    }

    /// Records the outcome of a write as an event of the owner.
    fn tell(&self, owner: Option<&ObjectReference>, action: &Action, done: &Result<Written, ExecuteError>) {
        let failure = match done {
            Ok(_) => None,
            // These errors get no event: the key is requeued, or the object no longer matters.
            Err(
                ExecuteError::Stale(_) | ExecuteError::NamespaceTerminating | ExecuteError::LeadershipLost(_),
            ) => return,
            Err(error) => Some(error.to_string()),
        };
        let made = done.as_ref().ok().and_then(|written| written.first());
        let name = made.map(|(_, key, _)| key.name.as_str());
        if let Some(note) = owner.and_then(|owner| outcomes::note(owner, action, name, failure.as_deref())) {
            self.record(&note);
        }
    }

    fn record(&self, note: &Note) {
        let kind = if note.warning {
            EventKind::Warning
        } else {
            EventKind::Normal
        };
        self.events.event(
            note.regarding.clone(),
            kind,
            note.reason.clone(),
            note.message.chars().take(MESSAGE_CHARS).collect::<String>(),
        );
    }
}

fn urls(resource: &ResourceType, namespace: &str) -> Request {
    let root = if resource.group.is_empty() {
        format!("/api/{}", resource.version)
    } else {
        format!("/apis/{}/{}", resource.group, resource.version)
    };
    Request::new(if namespace.is_empty() {
        format!("{root}/{}", resource.plural)
    } else {
        format!("{root}/namespaces/{namespace}/{}", resource.plural)
    })
}

fn refusal(error: kube::Error) -> ExecuteError {
    match error {
        kube::Error::Api(status) if status.code == 409 || status.code == 404 => {
            ExecuteError::Stale(status.message.clone())
        }
        kube::Error::Api(status) if is_namespace_terminating(&status) => ExecuteError::NamespaceTerminating,
        kube::Error::Api(status) => ExecuteError::Refused(status),
        other => ExecuteError::Transport(other),
    }
}

fn is_namespace_terminating(status: &Status) -> bool {
    status.code == 403
        && status.details.as_ref().is_some_and(|details| {
            details
                .causes
                .iter()
                .any(|cause| cause.reason == "NamespaceTerminating")
        })
}
