//! Applies writes to the fake API server's objects.

use super::{Api, Event, ObjectKey, State, StatusError, Violation, Write, object_key};
use crate::kinds::Kind;
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// The name in the history for clients that aren't under test: users, schedulers and node agents.
const USERS: &str = "users";
/// The number of writes that are printed with a violation.
const PRINTED_WRITES: usize = 25;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subresource {
    None,
    Status,
    Finalize,
}

#[derive(Default)]
pub(crate) struct Deletion {
    uid: Option<String>,
    resource_version: Option<String>,
    grace_seconds: Option<i64>,
    propagation: Option<String>,
}

impl Deletion {
    pub fn read(body: &Value) -> Self {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        Self {
            uid: text(&body["preconditions"]["uid"]),
            resource_version: text(&body["preconditions"]["resourceVersion"]),
            grace_seconds: body["gracePeriodSeconds"].as_i64(),
            propagation: text(&body["propagationPolicy"]),
        }
    }
}

/// The actions of users and node agents: immediate and without faults.
impl Api {
    /// Creates an object.
    ///
    /// # Panics
    /// When the object can't be created, which is an error of the test.
    pub fn create(&self, plural: &str, object: Value) -> Value {
        let kind = Kind::named(plural).expect("the test names a known resource");
        let namespace = object["metadata"]["namespace"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        match self.make(USERS, kind, &namespace, object) {
            Ok(made) => made,
            Err(failure) => panic!("{plural}: {}", failure.message),
        }
    }

    /// Creates or overwrites an object, including its status.
    /// Unlike [`Api::create`], it keeps the object's UID.
    ///
    /// # Panics
    /// When the resource is unknown.
    pub fn put(&self, plural: &str, namespace: &str, name: &str, mut object: Value) {
        let kind = Kind::named(plural).expect("the test names a known resource");
        let mut state = self.state();
        object["apiVersion"] = json!(kind.api_version());
        object["kind"] = json!(kind.kind);
        let metadata = &mut object["metadata"];
        metadata["name"] = json!(name);
        if kind.namespaced {
            metadata["namespace"] = json!(namespace);
        }
        if metadata["uid"].is_null() {
            metadata["uid"] = json!(format!("00000000-0000-0000-0000-{:012}", state.log.len() + 1));
        }
        if metadata["creationTimestamp"].is_null() {
            metadata["creationTimestamp"] = json!(self.now());
        }
        self.store(&mut state, USERS, object_key(kind, namespace, name), object);
    }

    /// Applies a merge patch to the current object, including its status. Does nothing if there is none.
    pub fn change(&self, plural: &str, namespace: &str, name: &str, patch: Value) {
        let key = named(plural, namespace, name);
        let mut state = self.state();
        if let Some(old) = state.objects.get(&key).cloned() {
            let mut new = old.as_ref().clone();
            merge(&mut new, patch, false);
            self.store(&mut state, USERS, key, new);
        }
    }

    /// Deletes an object as a user does, optionally with a propagation policy. Does nothing if there is none.
    pub fn delete(&self, plural: &str, namespace: &str, name: &str, propagation: Option<&str>) {
        let deletion = Deletion {
            propagation: propagation.map(str::to_owned),
            ..Deletion::default()
        };
        let _ = self.remove(USERS, &named(plural, namespace, name), &deletion);
    }

    /// Deletes a pod with a grace period. With 0, the pod is removed at once.
    pub fn delete_pod(&self, namespace: &str, name: &str, grace_seconds: i64) {
        let deletion = Deletion {
            grace_seconds: Some(grace_seconds),
            ..Deletion::default()
        };
        let _ = self.remove(USERS, &named("pods", namespace, name), &deletion);
    }

    /// Confirms as the node agent that a deleted pod has ended.
    pub fn confirm(&self, namespace: &str, name: &str) {
        let key = named("pods", namespace, name);
        let mut state = self.state();
        if let Some(old) = state.objects.get(&key).cloned() {
            let mut new = old.as_ref().clone();
            new["metadata"]["deletionGracePeriodSeconds"] = json!(0);
            self.store(&mut state, USERS, key, new);
        }
    }

    /// Evicts a ready pod if its budget allows it: uses one disruption, then deletes the pod.
    /// Returns whether it was allowed. Source: `pkg/registry/core/pod/storage/eviction.go` (1.36).
    pub fn evict(&self, namespace: &str, pod: &str, budget: &str) -> bool {
        let key = named("poddisruptionbudgets", namespace, budget);
        let mut state = self.state();
        let Some(mut spent) = state.objects.get(&key).map(|budget| budget.as_ref().clone()) else {
            return false;
        };
        let allowed = spent["status"]["disruptionsAllowed"].as_i64().unwrap_or(0);
        let observed = spent["status"]["observedGeneration"].as_i64().unwrap_or(0);
        if allowed <= 0 || observed < spent["metadata"]["generation"].as_i64().unwrap_or(0) {
            return false;
        }
        spent["status"]["disruptionsAllowed"] = json!(allowed - 1);
        spent["status"]["disruptedPods"][pod] = json!(self.now());
        self.store(&mut state, USERS, key, spent);
        drop(state);
        self.delete("pods", namespace, pod, None);
        true
    }
}

impl Api {
    pub(crate) fn make(
        &self,
        by: &str,
        kind: &Kind,
        namespace: &str,
        mut object: Value,
    ) -> Result<Value, StatusError> {
        if kind.plural == "events" && !self.0.keeps_events {
            // Events aren't stored, because there are many and the tests don't read them.
            object["metadata"]["resourceVersion"] = json!("1");
            return Ok(object);
        }
        let mut state = self.state();
        let next = state.log.len() + 1;
        admit(&state, kind, namespace)?;
        if let Some(prefix) = object["metadata"]["generateName"].as_str()
            && object["metadata"]["name"].as_str().is_none_or(str::is_empty)
        {
            object["metadata"]["name"] = json!(format!("{prefix}{next}"));
        }
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let key = object_key(kind, namespace, &name);
        if state.objects.contains_key(&key) {
            return Err(StatusError::new(
                409,
                "AlreadyExists",
                format!("already exists: {name}"),
            ));
        }
        object["apiVersion"] = json!(kind.api_version());
        object["kind"] = json!(kind.kind);
        if kind.namespaced {
            object["metadata"]["namespace"] = json!(namespace);
        }
        object["metadata"]["uid"] = json!(format!("uid-{next}"));
        object["metadata"]["creationTimestamp"] = json!(self.now());
        object["metadata"]["generation"] = json!(1);
        match kind.plural {
            "pods" if object["status"]["phase"].is_null() => object["status"]["phase"] = json!("Pending"),
            "namespaces" => {
                object["spec"] = json!({"finalizers": ["kubernetes"]});
                object["status"] = json!({"phase": "Active"});
                state.has_namespaces = true;
            }
            _ => {}
        }
        Ok(self.store(&mut state, by, key, object))
    }

    pub(crate) fn replace(
        &self,
        by: &str,
        key: &ObjectKey,
        new: &Value,
        subresource: Subresource,
    ) -> Result<Value, StatusError> {
        let mut state = self.state();
        let old = existing(&state, key)?;
        meets(&old, new)?;
        let next = written(&old, new, subresource);
        Ok(self.store(&mut state, by, key.clone(), next))
    }

    pub(crate) fn patch(
        &self,
        by: &str,
        key: &ObjectKey,
        patch: &Value,
        subresource: Subresource,
        strategic: bool,
    ) -> Result<Value, StatusError> {
        let mut state = self.state();
        let old = existing(&state, key)?;
        meets(&old, patch)?;
        let mut new = old.as_ref().clone();
        merge(&mut new, patch.clone(), strategic);
        let next = written(&old, &new, subresource);
        Ok(self.store(&mut state, by, key.clone(), next))
    }

    pub(crate) fn bind(&self, by: &str, key: &ObjectKey, binding: &Value) -> Result<(), StatusError> {
        let mut state = self.state();
        let old = existing(&state, key)?;
        let uid = &binding["metadata"]["uid"];
        if !uid.is_null() && *uid != old["metadata"]["uid"] {
            return Err(StatusError::conflict("the binding's UID doesn't match the pod"));
        }
        if !old["spec"]["nodeName"].is_null() || !old["metadata"]["deletionTimestamp"].is_null() {
            return Err(StatusError::conflict("bound already, or being deleted"));
        }
        let mut new = old.as_ref().clone();
        new["spec"]["nodeName"] = binding["target"]["name"].clone();
        self.store(&mut state, by, key.clone(), new);
        Ok(())
    }

    pub(crate) fn remove(&self, by: &str, key: &ObjectKey, deletion: &Deletion) -> Result<(), StatusError> {
        let mut state = self.state();
        let old = existing(&state, key)?;
        let metadata = &old["metadata"];
        let differs =
            |wanted: &Option<String>, have: &Value| wanted.as_ref().is_some_and(|wanted| have != wanted);
        if differs(&deletion.uid, &metadata["uid"])
            || differs(&deletion.resource_version, &metadata["resourceVersion"])
        {
            return Err(StatusError::conflict(
                "the UID or resourceVersion doesn't match the object",
            ));
        }
        let new = marked(&old, deletion, &self.now());
        self.store(&mut state, by, key.clone(), new);
        Ok(())
    }

    pub(crate) fn remove_all(&self, by: &str, kind: &Kind, namespace: &str) {
        let state = self.state();
        let mine = state
            .objects
            .keys()
            .filter(|key| key.plural == kind.plural && key.namespace == namespace);
        let keys: Vec<ObjectKey> = mine.cloned().collect();
        drop(state);
        for key in keys {
            let _ = self.remove(by, &key, &Deletion::default());
        }
    }

    /// Stores an object in the next revision, or removes it if it is deleted and no finalizer is left.
    fn store(&self, state: &mut State, by: &str, key: ObjectKey, mut object: Value) -> Value {
        let old = state.objects.get(&key).cloned();
        if old.as_deref() == Some(&object) {
            return object;
        }
        let revision = state.log.len() as u64 + 1;
        object["metadata"]["resourceVersion"] = json!(revision.to_string());
        if let Some(old) = &old
            && old["spec"] != object["spec"]
        {
            let generation = old["metadata"]["generation"].as_i64().unwrap_or(0);
            object["metadata"]["generation"] = json!(generation + 1);
        }
        let gone = ends(&key, &object);
        let object = Arc::new(object);
        let verb = match (&old, gone) {
            (_, true) => "DELETED",
            (None, false) => "ADDED",
            (Some(_), false) => "MODIFIED",
        };
        if gone {
            state.objects.remove(&key);
        } else {
            state.objects.insert(key.clone(), Arc::clone(&object));
        }
        state.log.push(Event {
            key: key.clone(),
            verb,
            object: Arc::clone(&object),
            old: old.clone(),
            by: by.to_owned(),
            sent_bytes: 0,
        });
        let new = (!gone).then_some(object.as_ref());
        check_invariants(state, by, revision, &key, old.as_deref(), new);
        self.0.revisions.send_replace(revision);
        object.as_ref().clone()
    }
}

fn check_invariants(
    state: &mut State,
    by: &str,
    revision: u64,
    key: &ObjectKey,
    old: Option<&Value>,
    new: Option<&Value>,
) {
    if state.violation.is_some() {
        return;
    }
    let mut checks = std::mem::take(&mut state.checks);
    let objects = &state.objects;
    let write = Write {
        revision,
        by,
        key,
        old,
        new,
        objects,
    };
    let violation = checks.iter_mut().find_map(|check| check(&write).err());
    state.checks = checks;
    state.violation = violation.map(|Violation(violation)| {
        let interesting = state
            .log
            .iter()
            .enumerate()
            .filter(|(_, event)| event.key.plural != "leases");
        let mut last: Vec<String> = interesting
            .map(|(at, event)| format!("{} {}", at + 1, event.describe()))
            .collect();
        last.drain(..last.len().saturating_sub(PRINTED_WRITES));
        format!("{violation}\n{}", last.join("\n"))
    });
}

/// Rejects a creation in a namespace that is missing or terminating.
fn admit(state: &State, kind: &Kind, namespace: &str) -> Result<(), StatusError> {
    if !kind.namespaced || !state.has_namespaces || kind.plural == "leases" {
        return Ok(());
    }
    let Some(found) = state.objects.get(&named("namespaces", "", namespace)) else {
        return Err(StatusError::not_found(namespace));
    };
    if found["metadata"]["deletionTimestamp"].is_null() {
        return Ok(());
    }
    let mut failure = StatusError::new(403, "Forbidden", "the namespace is being terminated");
    failure.cause = Some("NamespaceTerminating");
    Err(failure)
}

fn existing(state: &State, key: &ObjectKey) -> Result<Arc<Value>, StatusError> {
    let found = state.objects.get(key).cloned();
    found.ok_or_else(|| StatusError::not_found(&key.name))
}

/// Checks that the UID and the resourceVersion of a write, if it has them, match the object's.
fn meets(old: &Value, new: &Value) -> Result<(), StatusError> {
    for field in ["uid", "resourceVersion"] {
        let wanted = &new["metadata"][field];
        if !wanted.is_null() && *wanted != old["metadata"][field] {
            return Err(StatusError::conflict(
                "the UID or resourceVersion doesn't match the object",
            ));
        }
    }
    Ok(())
}

/// The object after a write of `new` through a subresource.
fn written(old: &Value, new: &Value, subresource: Subresource) -> Value {
    match subresource {
        Subresource::Status => {
            let mut next = with(old, "status", &new["status"]);
            // A status update may change only these metadata fields.
            for field in ["annotations", "finalizers"] {
                next["metadata"] = with(&next["metadata"], field, &new["metadata"][field]);
            }
            next
        }
        Subresource::Finalize => {
            let mut next = old.clone();
            next["spec"]["finalizers"] = new["spec"]["finalizers"].clone();
            next
        }
        Subresource::None => {
            let mut next = with(new, "status", &old["status"]);
            next["apiVersion"] = old["apiVersion"].clone();
            next["kind"] = old["kind"].clone();
            for field in [
                "uid",
                "creationTimestamp",
                "deletionTimestamp",
                "deletionGracePeriodSeconds",
                "generation",
            ] {
                next["metadata"] = with(&next["metadata"], field, &old["metadata"][field]);
            }
            next["metadata"]["resourceVersion"] = old["metadata"]["resourceVersion"].clone();
            next
        }
    }
}

fn with(object: &Value, field: &str, value: &Value) -> Value {
    let mut object = object.clone();
    match (object.as_object_mut(), value.is_null()) {
        (Some(fields), true) => {
            fields.remove(field);
        }
        _ => object[field] = value.clone(),
    }
    object
}

/// The object after a deletion: marked, and held by the finalizers of its propagation policy.
fn marked(old: &Value, deletion: &Deletion, now: &str) -> Value {
    let mut new = old.clone();
    let hold = match deletion.propagation.as_deref() {
        Some("Foreground") => Some("foregroundDeletion"),
        Some("Orphan") => Some("orphan"),
        _ => None,
    };
    if let Some(hold) = hold {
        let mut finalizers = new["metadata"]["finalizers"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        if !finalizers.contains(&json!(hold)) {
            finalizers.push(json!(hold));
        }
        new["metadata"]["finalizers"] = json!(finalizers);
    }
    let ended = matches!(old["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    let runs = old["kind"] == "Pod" && !old["spec"]["nodeName"].is_null() && !ended;
    let grace = if runs {
        deletion.grace_seconds.unwrap_or(30)
    } else {
        0
    };
    let before = old["metadata"]["deletionGracePeriodSeconds"]
        .as_i64()
        .unwrap_or(i64::MAX);
    if new["metadata"]["deletionTimestamp"].is_null() {
        new["metadata"]["deletionTimestamp"] = json!(now);
    }
    new["metadata"]["deletionGracePeriodSeconds"] = json!(grace.min(before));
    if old["kind"] == "Namespace" {
        new["status"]["phase"] = json!("Terminating");
    }
    new
}

/// Whether the object is deleted and has no grace period or finalizer left.
fn ends(key: &ObjectKey, object: &Value) -> bool {
    let metadata = &object["metadata"];
    let empty = |list: &Value| list.as_array().is_none_or(Vec::is_empty);
    let held = key.plural == "namespaces" && !empty(&object["spec"]["finalizers"]);
    !metadata["deletionTimestamp"].is_null()
        && metadata["deletionGracePeriodSeconds"] == 0
        && empty(&metadata["finalizers"])
        && !held
}

fn named(plural: &str, namespace: &str, name: &str) -> ObjectKey {
    object_key(
        Kind::named(plural).expect("the test names a known resource"),
        namespace,
        name,
    )
}

/// Applies a JSON merge patch. A strategic one merges conditions by their types.
fn merge(into: &mut Value, from: Value, strategic: bool) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                if value.is_null() {
                    into.remove(&key);
                } else if strategic && key == "conditions" {
                    merge_conditions(into, value);
                } else {
                    merge(into.entry(key).or_insert(Value::Null), value, strategic);
                }
            }
        }
        (into, from) => *into = from,
    }
}

fn merge_conditions(into: &mut Map<String, Value>, from: Value) {
    let mut all = into
        .get("conditions")
        .and_then(Value::as_array)
        .cloned()
        .unwrap_or_default();
    for new in from.as_array().cloned().unwrap_or_default() {
        match all.iter_mut().find(|old| old["type"] == new["type"]) {
            Some(old) => merge(old, new, true),
            None => all.push(new),
        }
    }
    into.insert("conditions".to_owned(), Value::Array(all));
}
