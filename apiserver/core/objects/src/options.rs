//! Parses and validates request options from the query string and, for deletes, from the body.
//!
//! Follows `apimachinery/pkg/apis/meta/{v1,internalversion}/validation/validation.go` (1.36).

use jsontree::{Value, json};
use kubeview::View;
use kubeview::meta_v1::{DeleteOptions as Body, Preconditions};

use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::field_selector::{self, FieldSelector};
use crate::label_selector::{self, LabelSelector};
use crate::request_info::{query_pairs, truthy};
use crate::status::ApiError;

/// The `resourceVersionMatch` option of a list request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceVersionMatch {
    Exact,
    NotOlderThan,
}

/// Options of list, watch and deletecollection.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ListOptions {
    pub label_selector: LabelSelector,
    pub field_selector: FieldSelector,
    pub watch: bool,
    pub allow_watch_bookmarks: bool,
    pub resource_version: String,
    pub resource_version_match: Option<ResourceVersionMatch>,
    pub timeout_seconds: Option<u64>,
    /// The page size; 0 means no limit.
    pub limit: u64,
    pub continue_token: String,
    pub send_initial_events: Option<bool>,
}

impl ListOptions {
    /// Parses and validates the options.
    ///
    /// # Errors
    /// Returns 400 for malformed values, and 422 for invalid combinations.
    pub fn from_query(query: &str) -> Result<Self, ApiError> {
        let mut options = Self::default();
        let mut matching = String::new();
        for (key, value) in query_pairs(query) {
            match key.as_str() {
                "labelSelector" => {
                    options.label_selector = label_selector::parse(&value).map_err(ApiError::bad_request)?;
                }
                "fieldSelector" => {
                    options.field_selector = field_selector::parse(&value).map_err(ApiError::bad_request)?;
                }
                "watch" => options.watch = truthy(&value),
                "allowWatchBookmarks" => options.allow_watch_bookmarks = truthy(&value),
                "resourceVersion" => options.resource_version = value,
                "resourceVersionMatch" => matching = value,
                "timeoutSeconds" => options.timeout_seconds = Some(integer(&value)?.max(0).unsigned_abs()),
                "limit" => options.limit = integer(&value)?.max(0).unsigned_abs(),
                "continue" => options.continue_token = value,
                "sendInitialEvents" => options.send_initial_events = Some(truthy(&value)),
                _ => {}
            }
        }
        let errors = options.check(&matching);
        if !errors.is_empty() {
            return Err(ApiError::invalid("meta.k8s.io", "ListOptions", "", &errors));
        }
        options.resource_version_match = match matching.as_str() {
            "Exact" => Some(ResourceVersionMatch::Exact),
            "NotOlderThan" => Some(ResourceVersionMatch::NotOlderThan),
            _ => None,
        };
        if !options.continue_token.is_empty()
            && !options.resource_version.is_empty()
            && options.resource_version != "0"
        {
            return Err(ApiError::bad_request(
                "specifying resource version is not allowed when using continue",
            ));
        }
        Ok(options)
    }

    fn check(&self, matching: &str) -> ErrorList {
        let mut errors = ErrorList::new();
        let path = FieldPath::new("resourceVersionMatch");
        let forbidden = |why| FieldError::forbidden(&path, why);
        if self.watch {
            if self.send_initial_events.is_some() && matching != "NotOlderThan" {
                errors.push(forbidden(
                    "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
                ));
            }
            if !matching.is_empty() {
                if self.send_initial_events.is_none() {
                    errors.push(forbidden(
                        "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
                    ));
                }
                if matching != "NotOlderThan" {
                    errors.push(FieldError::not_supported(&path, matching, &["NotOlderThan"]));
                }
                if !self.continue_token.is_empty() {
                    errors.push(forbidden(
                        "resourceVersionMatch is forbidden when continue is provided",
                    ));
                }
            }
            return errors;
        }
        if !matching.is_empty() {
            if self.resource_version.is_empty() {
                errors.push(forbidden(
                    "resourceVersionMatch is forbidden unless resourceVersion is provided",
                ));
            }
            if !self.continue_token.is_empty() {
                errors.push(forbidden(
                    "resourceVersionMatch is forbidden when continue is provided",
                ));
            }
            if !matches!(matching, "Exact" | "NotOlderThan") {
                errors.push(FieldError::not_supported(
                    &path,
                    matching,
                    &["Exact", "NotOlderThan", ""],
                ));
            }
            if matching == "Exact" && self.resource_version == "0" {
                errors.push(forbidden(
                    "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"",
                ));
            }
        }
        if self.send_initial_events.is_some() {
            errors.push(FieldError::forbidden(
                &FieldPath::new("sendInitialEvents"),
                "sendInitialEvents is forbidden for list",
            ));
        }
        errors
    }
}

/// The `fieldValidation` option: how to handle unknown and duplicate fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum FieldValidation {
    Ignore,
    #[default]
    Warn,
    Strict,
}

/// The kind of write request, which determines the valid options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    Create,
    Update,
    Patch,
    /// A server-side apply patch.
    Apply,
}

/// Options of create, update and patch.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct WriteOptions {
    pub dry_run: bool,
    /// The `fieldManager` parameter, which may be empty. See [`field_manager`].
    pub field_manager: String,
    pub field_validation: FieldValidation,
    /// Whether server-side apply takes over conflicting fields from other managers.
    pub force: bool,
}

impl WriteOptions {
    /// Parses and validates the options.
    ///
    /// # Errors
    /// Returns 422 for invalid options.
    pub fn from_query(query: &str, kind: WriteKind) -> Result<Self, ApiError> {
        let mut options = Self::default();
        let mut force = None;
        let mut dry_run = Vec::new();
        let mut errors = ErrorList::new();
        for (key, value) in query_pairs(query) {
            match key.as_str() {
                "dryRun" => dry_run.push(value),
                "fieldManager" => options.field_manager = value,
                "fieldValidation" => match value.as_str() {
                    "" | "Warn" => options.field_validation = FieldValidation::Warn,
                    "Ignore" => options.field_validation = FieldValidation::Ignore,
                    "Strict" => options.field_validation = FieldValidation::Strict,
                    other => errors.push(FieldError::not_supported(
                        &FieldPath::new("fieldValidation"),
                        other,
                        &["", "Ignore", "Strict", "Warn"],
                    )),
                },
                "force" => force = Some(truthy(&value)),
                _ => {}
            }
        }
        let manager = FieldPath::new("fieldManager");
        if kind == WriteKind::Apply {
            if options.field_manager.is_empty() {
                errors.push(FieldError::required(&manager, "is required for apply patch"));
            }
        } else if force.is_some() && kind == WriteKind::Patch {
            errors.push(FieldError::forbidden(
                &FieldPath::new("force"),
                "may not be specified for non-apply patch",
            ));
        }
        if options.field_manager.len() > 128 {
            errors.push(FieldError::too_long(&manager, 128));
        }
        if let Some((i, c)) = options.field_manager.char_indices().find(|(_, c)| c.is_control()) {
            errors.push(FieldError::invalid(
                &manager,
                options.field_manager.as_str(),
                format!("invalid character {c:?} (at position {i})"),
            ));
        }
        errors.extend(check_dry_run(&dry_run));
        if !errors.is_empty() {
            let name = match kind {
                WriteKind::Create => "CreateOptions",
                WriteKind::Update => "UpdateOptions",
                WriteKind::Patch | WriteKind::Apply => "PatchOptions",
            };
            return Err(ApiError::invalid("meta.k8s.io", name, "", &errors));
        }
        options.dry_run = !dry_run.is_empty();
        options.force = force.unwrap_or(false);
        Ok(options)
    }
}

fn check_dry_run(given: &[String]) -> Option<FieldError> {
    given
        .iter()
        .any(|value| value != "All")
        .then(|| FieldError::not_supported(&FieldPath::new("dryRun"), json!(given), &["All"]))
}

/// Returns the field manager of a write: the given one, or else the user agent up to its first slash.
pub fn field_manager(given: &str, user_agent: &str) -> String {
    if !given.is_empty() {
        return given.to_owned();
    }
    let prefix = user_agent.split('/').next().unwrap_or("");
    prefix.chars().filter(|c| !c.is_control()).take(128).collect()
}

/// How to handle the dependents of a deleted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PropagationPolicy {
    Orphan,
    Background,
    Foreground,
}

/// The delete option that removes an object even if its stored value can't be decoded.
pub const IGNORE_READ_ERRORS: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

/// Options of delete and deletecollection.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct DeleteOptions {
    pub grace_period_seconds: Option<i64>,
    pub propagation_policy: Option<PropagationPolicy>,
    /// The deprecated predecessor of `propagationPolicy`.
    pub orphan_dependents: Option<bool>,
    pub precondition_uid: Option<String>,
    pub precondition_resource_version: Option<String>,
    pub ignore_read_errors: bool,
    pub dry_run: bool,
}

impl DeleteOptions {
    /// Parses the options from the body if there is one, and otherwise from the query.
    ///
    /// # Errors
    /// Returns 400 for a malformed number in the query, and 422 for invalid values.
    pub fn read(query: &str, body: Option<&Value>) -> Result<Self, ApiError> {
        let mut options = Self::default();
        let mut policy = None;
        let mut dry_run = Vec::new();
        if let Some(body) = body.filter(|body| !body.is_null()) {
            let body = Body::new(body);
            // The body isn't type-checked. Treat a non-numeric grace period as absent, not as zero.
            options.grace_period_seconds = body.get(Body::GRACE_PERIOD_SECONDS).and_then(Value::as_i64);
            options.orphan_dependents = body.get(Body::ORPHAN_DEPENDENTS).and_then(Value::as_bool);
            options.ignore_read_errors =
                body.ignore_store_read_error_with_cluster_breaking_potential() == Some(true);
            policy = body.propagation_policy().map(str::to_owned);
            dry_run = body.dry_run().iter().map(str::to_owned).collect();
            let precondition = |field| Some(body.preconditions().get(field)?.as_str()?.to_owned());
            options.precondition_uid = precondition(Preconditions::UID);
            options.precondition_resource_version = precondition(Preconditions::RESOURCE_VERSION);
        } else {
            for (key, value) in query_pairs(query) {
                match key.as_str() {
                    "gracePeriodSeconds" => options.grace_period_seconds = Some(integer(&value)?),
                    "orphanDependents" => options.orphan_dependents = Some(truthy(&value)),
                    "propagationPolicy" => policy = Some(value),
                    IGNORE_READ_ERRORS => options.ignore_read_errors = truthy(&value),
                    "dryRun" => dry_run.push(value),
                    _ => {}
                }
            }
        }
        let mut errors = ErrorList::new();
        let path = FieldPath::new("propagationPolicy");
        options.propagation_policy = match policy.as_deref() {
            None => None,
            Some("Orphan") => Some(PropagationPolicy::Orphan),
            Some("Background") => Some(PropagationPolicy::Background),
            Some("Foreground") => Some(PropagationPolicy::Foreground),
            Some(other) => {
                errors.push(FieldError::not_supported(
                    &path,
                    other,
                    &["Background", "Foreground", "Orphan", "nil"],
                ));
                None
            }
        };
        if options.orphan_dependents.is_some() && policy.is_some() {
            errors.push(FieldError::invalid(
                &path,
                policy,
                "orphanDependents and deletionPropagation cannot be both set",
            ));
        }
        errors.extend(check_dry_run(&dry_run));
        if !errors.is_empty() {
            return Err(ApiError::invalid("meta.k8s.io", "DeleteOptions", "", &errors));
        }
        options.dry_run = !dry_run.is_empty();
        Ok(options)
    }
}

fn integer(text: &str) -> Result<i64, ApiError> {
    text.parse().map_err(|_| {
        ApiError::bad_request(format!(
            "strconv.ParseInt: parsing {}: invalid syntax",
            crate::field_error::quote(text)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_options_that_do_not_go_together_are_rejected() {
        let refused = |query: &str| ListOptions::from_query(query).unwrap_err();
        assert_eq!(
            refused("resourceVersionMatch=Exact").message,
            "ListOptions.meta.k8s.io \"\" is invalid: resourceVersionMatch: Forbidden: resourceVersionMatch is \
             forbidden unless resourceVersion is provided"
        );
        assert_eq!(refused("watch=1&sendInitialEvents=true").code, 422);
        assert_eq!(refused("labelSelector=a%20b").code, 400);
        assert_eq!(refused("continue=x&resourceVersion=5").code, 400);
        let options = ListOptions::from_query(
            "watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&limit=500",
        )
        .unwrap();
        assert!(options.watch && options.allow_watch_bookmarks && options.limit == 500);
        assert_eq!(
            options.resource_version_match,
            Some(ResourceVersionMatch::NotOlderThan)
        );
    }

    #[test]
    fn write_options_are_checked() {
        let read = WriteOptions::from_query;
        let options = read(
            "dryRun=All&fieldManager=kubectl&fieldValidation=Strict",
            WriteKind::Create,
        )
        .unwrap();
        assert!(options.dry_run && options.field_validation == FieldValidation::Strict);
        assert_eq!(
            read("", WriteKind::Apply).unwrap_err().message,
            "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch"
        );
        assert!(read("force=true", WriteKind::Patch).is_err());
        assert_eq!(
            read("dryRun=Some", WriteKind::Create).unwrap_err().message,
            "CreateOptions.meta.k8s.io \"\" is invalid: dryRun: Unsupported value: [\"Some\"]: supported values: \
             \"All\""
        );
        assert_eq!(field_manager("", "kubectl/v1.32 (linux)"), "kubectl");
    }

    #[test]
    fn delete_options_come_from_body_or_query() {
        let body = json!({"kind": "DeleteOptions", "propagationPolicy": "Foreground", "gracePeriodSeconds": 0,
            "preconditions": {"uid": "u"}});
        let options = DeleteOptions::read("gracePeriodSeconds=9", Some(&body)).unwrap();
        assert_eq!(options.grace_period_seconds, Some(0));
        assert_eq!(options.propagation_policy, Some(PropagationPolicy::Foreground));
        assert_eq!(options.precondition_uid.as_deref(), Some("u"));
        let options = DeleteOptions::read("gracePeriodSeconds=9&dryRun=All", None).unwrap();
        assert!(options.dry_run && options.grace_period_seconds == Some(9));
        assert!(DeleteOptions::read("propagationPolicy=Never", None).is_err());
        assert!(DeleteOptions::read("", Some(&json!({"propagationPolicy": ""}))).is_err());
    }
}
