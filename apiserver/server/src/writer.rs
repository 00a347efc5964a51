//! The user and the options of a write, which all its steps share.

use crate::audit::Annotations;
use crate::call::Call;
use crate::store::{Fence, Guard};
use crate::user::UserInfo;
use crate::whole_floats::WholeFloats;
use apiserver_core::deletion;
use apiserver_core::options::{FieldValidation, WriteOptions};
use jiff::Timestamp;
use jsontree::{Value, json};
use std::sync::Arc;

const LOOPBACK_USER: &str = "system:apiserver";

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
    /// The options object that webhooks see, such as `CreateOptions`.
    pub options: Value,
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
            options: options_object(&call.info.verb, options),
            admitted: false,
            warnings: Vec::new(),
            annotations: Annotations::from_parts(&call.parts),
            term: call.parts.extensions.get().cloned(),
            whole_floats: WholeFloats::default(),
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
            options: Value::Null,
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
            author: (self.subresource != "status").then_some((&self.user.username, &self.manager)),
        }
    }

    pub(crate) fn now_text(&self) -> String {
        deletion::rfc3339(self.now)
    }
}

/// Builds the API object for a request's options, such as `CreateOptions`.
fn options_object(verb: &str, options: &WriteOptions) -> Value {
    let kind = match verb {
        "create" => "CreateOptions",
        "update" => "UpdateOptions",
        "patch" => "PatchOptions",
        _ => "DeleteOptions",
    };
    let mut object = json!({"kind": kind, "apiVersion": "meta.k8s.io/v1"});
    if options.dry_run {
        object["dryRun"] = json!(["All"]);
    }
    if !options.field_manager.is_empty() {
        object["fieldManager"] = json!(options.field_manager);
    }
    if kind != "DeleteOptions" {
        object["fieldValidation"] = json!(match options.field_validation {
            FieldValidation::Ignore => "Ignore",
            FieldValidation::Warn => "Warn",
            FieldValidation::Strict => "Strict",
        });
    }
    if options.force {
        object["force"] = json!(true);
    }
    object
}
