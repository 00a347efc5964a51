//! Executes the actions of a plan as API requests.

use super::brake::{Brake, Pass};
use super::cache::{Expectation, version};
use super::event_source::event_source;
use super::fence::Fence;
use super::outcomes;
use super::planning_time::PlanningTime;
use super::write_rate::WriteRate;
use crate::action::{Action, Body, Deletion, Event, Propagation, Target};
use crate::invalid_writes::InvalidWrites;
use crate::object::{Key, ResourceType};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::Client;
use kube::api::{
    DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams, Preconditions, PropagationPolicy,
};
use kube::core::Status;
use kubeclient::{EventKind, EventRecorder, LeadershipLost, RequestError, Unadapted, UnadaptedResponse};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::sync::{Arc, Weak};
use std::time::Duration;
use support::InjectedBug;
use tokio::time::Instant;

const FIELD_MANAGER: &str = "kube-controller-manager";
/// The maximum size of a slow-start batch. It limits how many requests one plan sends concurrently.
const BATCH_MAX: usize = 64;
/// The time limit for an `Action::Sweep` in which a write was rejected; no batch starts after it.
/// Each rejection may take as long as a webhook's timeout.
const SWEEP_TIME_LIMIT: Duration = Duration::from_secs(2);
/// Event messages are truncated to this length. Messages may quote whole fields, and the event recorder keeps
/// thousands of them in memory.
const MAX_MESSAGE_CHARS: usize = 4096;

#[derive(Debug, thiserror::Error)]
pub enum ExecuteError {
    /// The plan was computed from stale cached objects.
    #[error("the planned write was based on an outdated object: {0}")]
    Stale(String),
    /// The namespace is being deleted, so there is nothing to do in it any more.
    #[error("the namespace is being deleted")]
    NamespaceTerminating,
    #[error("the namespace has too many unscheduled pods")]
    Braked,
    #[error("{}", .0.message)]
    Rejected(Box<Status>),
    #[error("request failed")]
    Transport(#[source] RequestError),
    #[error("failed to build the API request")]
    Build(#[from] kube::core::request::Error),
    #[error(transparent)]
    LeadershipLost(#[from] LeadershipLost),
}

impl ExecuteError {
    /// Whether the error affects only this object, so that writes to others may still succeed.
    fn concerns_one_object(&self) -> bool {
        matches!(self, Self::Rejected(status) if status.code != 429)
    }
}

pub(super) type Written = Vec<(ResourceType, Key, Expectation)>;

/// The leadership check, event target and log message that apply to all writes of one plan.
#[derive(Clone, Copy)]
pub(super) struct WriteContext<'a> {
    pub fence: &'a Fence,
    pub pass: &'a Pass<'a>,
    /// The object that gets an event for each pod, claim and Job that is created or deleted.
    pub owner: Option<&'a ObjectReference>,
    /// The controller's name, from which the source of its events follows.
    pub controller: &'static str,
    /// See [`Controller::deletion_log_message`](super::Controller::deletion_log_message).
    pub deletion_log_message: Option<&'static str>,
}

/// The fields of an API response that the executor needs.
#[derive(Deserialize)]
struct ObjectResponse {
    #[serde(default)]
    metadata: ResponseMetadata,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ResponseMetadata {
    name: String,
    uid: String,
    resource_version: String,
    deletion_timestamp: Option<IgnoredAny>,
}

pub struct Executor {
    client: Client,
    events: EventRecorder,
    injected_bug: InjectedBug,
    invalid_writes: InvalidWrites,
    /// The body of the last creation, and its JSON.
    last_created: Mutex<(Weak<Value>, Vec<u8>)>,
    pub(super) writes: Arc<WriteRate>,
    pub(super) brake: Arc<Brake>,
    pub(super) planning_time: PlanningTime,
}

impl Executor {
    pub fn new(client: Client, events: EventRecorder, injected_bug: InjectedBug) -> Self {
        Self {
            client,
            events,
            injected_bug,
            invalid_writes: InvalidWrites::default(),
            last_created: Mutex::default(),
            writes: Arc::new(WriteRate::new()),
            brake: Arc::default(),
            planning_time: PlanningTime::default(),
        }
    }

    pub fn reporting_to(self, invalid_writes: InvalidWrites) -> Self {
        Self {
            invalid_writes,
            ..self
        }
    }

    pub fn braked_by(self, brake: Arc<Brake>) -> Self {
        Self { brake, ..self }
    }

    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Performs an action. The writes that succeeded are added to `written` even if a later part fails.
    pub(super) fn perform<'a>(
        &'a self,
        action: &'a Action,
        write_context: WriteContext<'a>,
        written: &'a mut Written,
    ) -> BoxFuture<'a, Result<(), ExecuteError>> {
        async move {
            let fence = write_context.fence;
            match action {
                Action::Record(event) => self.record(write_context.controller, event),
                Action::Batch(members) => {
                    return self.batch(members, |_| false, write_context, written).await;
                }
                Action::Sweep(members) => {
                    let is_tolerated = ExecuteError::concerns_one_object;
                    return self.batch(members, is_tolerated, write_context, written).await;
                }
                Action::Verify(target) => self.verify(target).await?,
                Action::VerifyVersion(target, seen) => self.verify_version(target, seen).await?,
                Action::Delete(deletion) => {
                    self.writes.count();
                    let done = self.delete(deletion, write_context).await;
                    self.record_outcome(write_context, action, &done);
                    written.extend(done?);
                }
                Action::DeletePath(path) => {
                    let request = http::Request::delete(path).body(Vec::new());
                    let request = request.map_err(kube::core::request::Error::BuildRequest)?;
                    match fence.write(self.client.request_text(request)).await? {
                        Ok(_) => {}
                        // For other actions, a 404 means that the plan was outdated.
                        // Here it means that the deletion didn't happen, so report a failure.
                        Err(kube::Error::Api(status)) if status.code == 404 => {
                            return Err(ExecuteError::Rejected(status));
                        }
                        Err(error) => return Err(classify_error(error)),
                    }
                }
                Action::DeleteCollection {
                    resource,
                    namespace,
                    fallback,
                } => {
                    // Jobs and ReplicationControllers would orphan their pods by default.
                    let all = DeleteParams::background();
                    let list = ListParams::default();
                    let mut request = resource.requests(namespace).delete_collection(&all, &list)?;
                    request.extensions_mut().insert(Unadapted);
                    match fence.write(self.client.request_stream(request)).await? {
                        // The response has all deleted objects, which may not fit in memory again.
                        // They are gone even if it breaks off.
                        Ok(deleted) => drop(futures::io::copy_buf(deleted, &mut futures::io::sink()).await),
                        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 405) => {
                            let is_tolerated = ExecuteError::concerns_one_object;
                            return self.batch(fallback, is_tolerated, write_context, written).await;
                        }
                        Err(error) => return Err(classify_error(error)),
                    }
                }
                Action::Create(_)
                | Action::Update(_)
                | Action::UpdateStatus(_)
                | Action::UpdateSubresource(..)
                | Action::Patch { .. } => {
                    let _permit = match action.new_pods() {
                        0 => None,
                        _ => Some(write_context.pass.admit().await.ok_or(ExecuteError::Braked)?),
                    };
                    self.writes.count();
                    let done = self.write(action, fence).await;
                    if let Err(ExecuteError::Rejected(status)) = &done
                        && status.code == 422
                    {
                        self.invalid_writes.record(&status.message);
                    }
                    self.record_outcome(write_context, action, &done);
                    written.extend(done?);
                }
            }
            Ok(())
        }
        .boxed()
    }

    /// Performs an action without a fence or an owner. Returns whether it succeeded.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) async fn perform_unfenced(&self, action: &Action) -> bool {
        let write_context = WriteContext {
            fence: &Fence::Open,
            pass: &self.brake.pass("test", &Key::default()),
            owner: None,
            controller: "test",
            deletion_log_message: None,
        };
        self.perform(action, write_context, &mut Written::new())
            .await
            .is_ok()
    }

    /// Runs `members` in batches of 1, 2, 4, ..., so that a request that always fails is only tried once. An
    /// error for which `is_tolerated` is true doesn't stop later batches, and is returned at the end.
    /// Source: `slowStartBatch` (1.36).
    async fn batch(
        &self,
        members: &[Action],
        is_tolerated: fn(&ExecuteError) -> bool,
        write_context: WriteContext<'_>,
        written: &mut Written,
    ) -> Result<(), ExecuteError> {
        let mut rest = members;
        let mut size = 1;
        let mut tolerated = None;
        let began = Instant::now();
        while !rest.is_empty() && (tolerated.is_none() || began.elapsed() < SWEEP_TIME_LIMIT) {
            let (now, later) = rest.split_at(size.min(rest.len()));
            let attempts = now.iter().map(|member| async move {
                let mut wrote = Written::new();
                let done = self.perform(member, write_context, &mut wrote).await;
                (wrote, done)
            });
            let mut failed = None;
            for (wrote, done) in join_all(attempts).await {
                written.extend(wrote);
                if let Err(error) = done {
                    let first = if is_tolerated(&error) {
                        &mut tolerated
                    } else {
                        &mut failed
                    };
                    first.get_or_insert(error);
                }
            }
            if let Some(error) = failed {
                return Err(error);
            }
            rest = later;
            size = (size * 2).min(BATCH_MAX);
        }
        tolerated.map_or(Ok(()), Err)
    }

    /// The replicas of a batch share their body, which is serialized once.
    fn json_of_new(&self, body: &Body) -> Vec<u8> {
        let mut last = self.last_created.lock();
        if !std::ptr::eq(last.0.as_ptr(), Arc::as_ptr(&body.value)) {
            *last = (Arc::downgrade(&body.value), body.to_bytes());
        }
        last.1.clone()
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
        let urls = resource.requests(namespace);
        let mut request = match action {
            Action::Create(body) => urls.create(&post, self.json_of_new(body))?,
            Action::Update(body) => urls.replace(&body.key.name, &post, body.to_bytes())?,
            Action::UpdateStatus(body) => {
                urls.replace_subresource("status", &body.key.name, &post, body.to_bytes())?
            }
            Action::UpdateSubresource(body, name) => {
                urls.replace_subresource(name, &body.key.name, &post, body.to_bytes())?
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
        request.extensions_mut().insert(UnadaptedResponse);
        let response: ObjectResponse = fence
            .write(self.client.request(request))
            .await?
            .map_err(classify_error)?;
        let key = Key::new(namespace, &response.metadata.name);
        let expectation = if response.metadata.deletion_timestamp.is_some() {
            Expectation::VersionOrGone
        } else {
            Expectation::Version
        };
        Ok(version(&response.metadata.resource_version)
            .map(|at| (resource.clone(), key, expectation(at)))
            .into_iter()
            .collect())
    }

    async fn delete(
        &self,
        deletion: &Deletion,
        write_context: WriteContext<'_>,
    ) -> Result<Written, ExecuteError> {
        let target = &deletion.target;
        let params = DeleteParams {
            grace_period_seconds: if self.injected_bug.is(support::Bug::DeletesByForce) {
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
        let request = target
            .resource
            .requests(&target.key.namespace)
            .delete(&target.key.name, &params)?;
        match write_context
            .fence
            .write(self.client.request_text(request))
            .await?
        {
            Ok(_) => {
                if let Some(message) = write_context.deletion_log_message {
                    tracing::info!(kind = target.resource.kind, object = %target.key, "{message}");
                }
            }
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            Err(error) => return Err(classify_error(error)),
        }
        let gone = Expectation::Deletion(target.uid.clone());
        Ok(vec![(target.resource.clone(), target.key.clone(), gone)])
    }

    async fn live_metadata(&self, target: &Target) -> Result<ResponseMetadata, ExecuteError> {
        let request = target
            .resource
            .requests(&target.key.namespace)
            .get(&target.key.name, &GetParams::default())?;
        let response: ObjectResponse = self.client.request(request).await.map_err(classify_error)?;
        Ok(response.metadata)
    }

    async fn verify_version(&self, target: &Target, seen: &str) -> Result<(), ExecuteError> {
        if self.live_metadata(target).await?.resource_version == seen {
            return Ok(());
        }
        let kind = &target.resource.kind;
        Err(ExecuteError::Stale(format!("{kind} {} has changed", target.key)))
    }

    async fn verify(&self, target: &Target) -> Result<(), ExecuteError> {
        let live = self.live_metadata(target).await?;
        if live.uid == target.uid && live.deletion_timestamp.is_none() {
            return Ok(());
        }
        let kind = &target.resource.kind;
        let key = &target.key;
        Err(ExecuteError::Stale(format!(
            "{kind} {key} was replaced or is being deleted"
        )))
    }

    /// Records the outcome of a write as an event of the owner.
    fn record_outcome(
        &self,
        write_context: WriteContext<'_>,
        action: &Action,
        done: &Result<Written, ExecuteError>,
    ) {
        let failure = match done {
            Ok(_) => None,
            // Record no event for these errors: either the plan will be recomputed, or the object
            // no longer matters.
            Err(
                ExecuteError::Stale(_) | ExecuteError::NamespaceTerminating | ExecuteError::LeadershipLost(_),
            ) => return,
            Err(error) => Some(error.to_string()),
        };
        let created = done.as_ref().ok().and_then(|written| written.first());
        let name = created.map(|(_, key, _)| key.name.as_str());
        let owner = write_context.owner;
        if let Some(event) = owner.and_then(|owner| outcomes::event(owner, action, name, failure.as_deref()))
        {
            self.record(write_context.controller, &event);
        }
    }

    pub(super) fn record(&self, controller: &'static str, event: &Event) {
        if event.reason == "NodeNotReady" && event.regarding.kind.as_deref() == Some("Node") {
            let node = &event.regarding.name;
            tracing::warn!(
                node,
                "a node stopped sending heartbeats; marked it as unreachable"
            );
        }
        let kind = if event.warning {
            EventKind::Warning
        } else {
            EventKind::Normal
        };
        self.events.with_component(event_source(controller)).event(
            event.regarding.clone(),
            kind,
            event.reason.clone(),
            event.message.chars().take(MAX_MESSAGE_CHARS).collect::<String>(),
        );
    }
}

fn classify_error(error: kube::Error) -> ExecuteError {
    match error {
        kube::Error::Api(status) if status.code == 409 || status.code == 404 || is_replaced(&status) => {
            ExecuteError::Stale(status.message.clone())
        }
        kube::Error::Api(status) if is_namespace_terminating(&status) => ExecuteError::NamespaceTerminating,
        kube::Error::Api(status) => ExecuteError::Rejected(status),
        other => ExecuteError::Transport(RequestError(other)),
    }
}

/// Whether a patch was meant for an earlier object of this name.
/// The API server reports that as a change of the uid.
fn is_replaced(status: &Status) -> bool {
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    status.code == 422 && causes.any(|cause| cause.field == "metadata.uid")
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
