//! The user and the options of a write, which all its steps share.

use crate::audit::Annotations;
use crate::call::Call;
use crate::store::{Fence, Guard};
use crate::user::UserInfo;
use crate::whole_floats::WholeFloats;
use apiserver_core::options::{DeleteOptions, PropagationPolicy, WriteOptions};
use apiserver_core::request_info::query_value;
use apiserver_core::{deletion, tree};
use jiff::Timestamp;
use jsontree::{Value, json};
use std::sync::Arc;
use tokio::time::Instant;

const LOOPBACK_USER: &str = "system:apiserver";
const VERBS: [&str; 5] = ["create", "update", "patch", "delete", "deletecollection"];

/// The store key of a Lease, and the term that the Lease must still have.
pub(crate) type Term = Arc<(String, Fence)>;

/// The user and the options of a write.
#[derive(Clone)]
pub(crate) struct Writer {
    pub user: UserInfo,
    pub now: Timestamp,
    /// The field manager for `managedFields`.
    pub manager: String,
    pub dry_run: bool,
    /// The subresource that is written, or empty for the object itself.
    pub subresource: String,
    /// The verb for which the request was authorized.
    pub verb: &'static str,
    /// The options that webhooks see, without their kind, which depends on the operation.
    pub options: Value,
    /// When the request times out. The server's own writes don't.
    pub deadline: Option<Instant>,
    /// Whether policies and webhooks are skipped. True for the server's own writes, and for writes that
    /// result from a request that has already passed admission, such as the pod update for a `Binding`.
    pub admitted: bool,
    pub warnings: Vec<String>,
    /// The annotations for the audit log.
    pub annotations: Annotations,
    /// The leader's term on which the write depends.
    pub term: Option<Term>,
    /// The numbers of a custom resource that admission policies see as floats.
    pub whole_floats: WholeFloats,
}

impl Writer {
    pub(crate) fn from_call(call: &Call, options: &WriteOptions) -> Self {
        Self {
            user: call.user.clone(),
            now: call.now,
            manager: call.manager(&options.field_manager),
            dry_run: options.dry_run,
            subresource: call.info.subresource.clone(),
            verb: VERBS
                .into_iter()
                .find(|verb| *verb == call.info.verb)
                .unwrap_or("create"),
            options: write_options(call.query(), options),
            deadline: Some(call.deadline),
            admitted: false,
            warnings: Vec::new(),
            annotations: Annotations::from_parts(&call.parts),
            term: call.parts.extensions.get().cloned(),
            whole_floats: WholeFloats::default(),
        }
    }

    pub(crate) fn for_deletion(call: &Call, options: &DeleteOptions) -> Self {
        Self {
            dry_run: options.dry_run,
            options: delete_options(options),
            ..Self::from_call(call, &WriteOptions::default())
        }
    }

    /// Clones the writer with an empty list of warnings.
    pub(crate) fn clone_without_warnings(&self) -> Self {
        Self {
            warnings: Vec::new(),
            ..self.clone()
        }
    }

    /// Returns the writer for the server's own writes, like upstream's loopback user.
    pub(crate) fn loopback(now: Timestamp) -> Self {
        Self {
            user: UserInfo {
                username: LOOPBACK_USER.to_owned(),
                groups: vec!["system:masters".to_owned(), "system:authenticated".to_owned()],
                ..UserInfo::default()
            },
            now,
            manager: "kube-apiserver".to_owned(),
            dry_run: false,
            subresource: String::new(),
            verb: "create",
            options: json!({}),
            deadline: None,
            admitted: true,
            warnings: Vec::new(),
            annotations: Annotations::default(),
            term: None,
            whole_floats: WholeFloats::default(),
        }
    }

    pub(crate) fn is_loopback(&self) -> bool {
        self.user.username == LOOPBACK_USER
    }

    /// The conditions for writing a key that is at `revision`.
    pub(crate) fn guard(&self, revision: i64) -> Guard<'_> {
        Guard {
            revision,
            term: self.term.as_deref(),
            author: (self.subresource != "status").then_some((&self.user, &self.manager)),
        }
    }

    pub(crate) fn now_text(&self) -> String {
        deletion::rfc3339(self.now)
    }
}

/// Returns the fields of `CreateOptions` and `UpdateOptions` that the client has set.
fn write_options(query: &str, options: &WriteOptions) -> Value {
    let mut object = json!({});
    if options.dry_run {
        object["dryRun"] = json!(["All"]);
    }
    if !options.field_manager.is_empty() {
        object["fieldManager"] = json!(options.field_manager);
    }
    if let Some(validation) = query_value(query, "fieldValidation").filter(|given| !given.is_empty()) {
        object["fieldValidation"] = validation.into();
    }
    object
}

/// Returns the fields of `DeleteOptions` that the client has set.
fn delete_options(options: &DeleteOptions) -> Value {
    let mut object = json!({});
    if options.dry_run {
        object["dryRun"] = json!(["All"]);
    }
    if let Some(seconds) = options.grace_period_seconds {
        object["gracePeriodSeconds"] = json!(seconds);
    }
    if let Some(orphans) = options.orphan_dependents {
        object["orphanDependents"] = json!(orphans);
    }
    if let Some(policy) = &options.propagation_policy {
        object["propagationPolicy"] = Value::from(match policy {
            PropagationPolicy::Orphan => "Orphan",
            PropagationPolicy::Background => "Background",
            PropagationPolicy::Foreground => "Foreground",
        });
    }
    for (field, value) in [
        ("uid", &options.precondition_uid),
        ("resourceVersion", &options.precondition_resource_version),
    ] {
        if let Some(value) = value {
            tree::set(&mut object, &["preconditions", field], value.as_str());
        }
    }
    object
}
