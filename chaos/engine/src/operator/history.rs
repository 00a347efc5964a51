//! All objects of a cluster, and what has become of them during a step.

use super::Moment;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// What the cluster keeps as a record of earlier versions, or derives from pods. These objects are part of a
/// trial only if the operator or a step writes them.
const DERIVED: [&str; 4] = [
    "controllerrevisions.apps",
    "replicasets.apps",
    "endpoints",
    "endpointslices.discovery.k8s.io",
];
/// The labels with the hash of a pod's template, which differs if the template names the namespace.
const HASH_LABELS: [&str; 2] = ["pod-template-hash", "controller-revision-hash"];
/// The exit code after SIGKILL, which the test itself sends.
const KILLED: i64 = 137;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId {
    /// As kubectl names it, such as `deployments.apps`.
    pub resource: String,
    pub namespace: String,
    pub name: String,
}

/// An object since the last [`History::mark`].
#[derive(Debug)]
pub(super) struct Life {
    /// Its version at the mark, or else the first one since.
    pub first: Value,
    pub was_there: bool,
    /// Its present version, or the last one before its deletion.
    pub last: Value,
    pub exists: bool,
}

#[derive(Debug, Default)]
pub struct History {
    objects: BTreeMap<ObjectId, Life>,
    /// The trial's namespace.
    namespace: String,
    step: usize,
    /// The UIDs of the objects that were deleted in this trial.
    deleted: BTreeSet<String>,
    /// The store's revision at each moment.
    moments: BTreeMap<Moment, u64>,
    /// Each crash of a container, with the namespace and the name of its pod's ServiceAccount.
    crashes: Vec<((String, String), String)>,
    /// The hash of each template that has had a pod, with its namespace. A status may name it for longer.
    hashes: BTreeSet<(String, String)>,
    changes: u64,
}

fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

pub(super) fn uid(object: &Value) -> &str {
    text(object, "/metadata/uid")
}

fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    let items = object.pointer(pointer).and_then(Value::as_array);
    items.map_or(&[], Vec::as_slice)
}

fn owners(object: &Value) -> impl Iterator<Item = &str> {
    let owners = items(object, "/metadata/ownerReferences").iter();
    owners.map(|owner| text(owner, "/uid"))
}

fn is_terminating(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

impl ObjectId {
    fn new(resource: &str, object: &Value) -> Self {
        Self {
            resource: resource.to_owned(),
            namespace: text(object, "/metadata/namespace").to_owned(),
            name: text(object, "/metadata/name").to_owned(),
        }
    }
}

impl History {
    pub fn begin_trial(&mut self, namespace: &str) {
        self.hashes.retain(|(own, _)| *own != self.namespace);
        namespace.clone_into(&mut self.namespace);
        self.step = 0;
        self.deleted.clear();
        self.moments.clear();
    }

    /// `revision` is the store's at the end of the step before.
    pub fn begin_step(&mut self, revision: u64) {
        let end = Moment {
            step: self.step,
            terminating: None,
        };
        self.moments.insert(end, revision);
        self.step += 1;
        self.mark();
    }

    /// Makes the present state the one against which deletions and changes are told.
    pub fn mark(&mut self) {
        self.objects.retain(|_, life| life.exists);
        for life in self.objects.values_mut() {
            life.was_there = true;
            if life.first != life.last {
                life.first.clone_from(&life.last);
            }
        }
        self.changes += 1;
    }

    /// Takes all present objects of a resource.
    pub fn list(&mut self, resource: &str, objects: Vec<Value>) {
        let listed: BTreeSet<_> = objects
            .iter()
            .map(|object| ObjectId::new(resource, object))
            .collect();
        for (id, life) in &mut self.objects {
            if id.resource == resource && life.exists && !listed.contains(id) {
                life.exists = false;
                self.deleted.insert(uid(&life.last).to_owned());
            }
        }
        objects.into_iter().for_each(|object| self.put(resource, object));
        self.changes += 1;
    }

    /// Takes the next version of an object.
    pub fn put(&mut self, resource: &str, mut object: Value) {
        if let Some(metadata) = object["metadata"].as_object_mut() {
            metadata.remove("managedFields");
        }
        let id = ObjectId::new(resource, &object);
        let labels = HASH_LABELS.iter().filter(|_| resource == "pods");
        let hashes =
            labels.filter_map(|label| object["metadata"]["labels"][label].as_str()?.rsplit('-').next());
        let hashes = hashes.filter(|hash| hash.len() > 5);
        self.hashes
            .extend(hashes.map(|hash| (id.namespace.clone(), hash.to_owned())));
        let known = self.objects.get(&id).map(|life| &life.last);
        let before = known.filter(|known| uid(known) == uid(&object));
        if is_terminating(&object)
            && before.is_some_and(|before| !is_terminating(before))
            && (id.namespace.is_empty() || id.namespace == self.namespace)
            && let Ok(revision) = text(&object, "/metadata/resourceVersion").parse()
        {
            let moment = Moment {
                step: self.step,
                terminating: Some(resource.to_owned()),
            };
            self.moments.entry(moment).or_insert(revision);
        }
        if let Some(crash) = before
            .filter(|_| resource == "pods")
            .and_then(|before| crash(before, &object))
        {
            let account = (
                id.namespace.clone(),
                text(&object, "/spec/serviceAccountName").to_owned(),
            );
            self.crashes.push((account, crash));
        }
        let life = self.objects.entry(id).or_insert_with(|| Life {
            first: object.clone(),
            was_there: false,
            last: Value::Null,
            exists: true,
        });
        (life.last, life.exists) = (object, true);
        self.changes += 1;
    }

    pub fn delete(&mut self, resource: &str, object: &Value) {
        self.deleted.insert(uid(object).to_owned());
        if let Some(life) = self.objects.get_mut(&ObjectId::new(resource, object)) {
            life.exists = false;
        }
        self.changes += 1;
    }

    /// A number that grows with each change.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The store's revision at a moment, if this trial has had it.
    pub fn revision_at(&self, moment: &Moment) -> Option<u64> {
        self.moments.get(moment).copied()
    }

    pub fn terminations(&self) -> BTreeSet<Moment> {
        let moments = self.moments.keys();
        moments
            .filter(|moment| moment.terminating.is_some())
            .cloned()
            .collect()
    }

    /// Describes the first crash in the pods of a ServiceAccount since the last call.
    pub fn take_crash(&mut self, account: &(String, String)) -> Option<String> {
        let mut crashes = self.crashes.drain(..);
        crashes.find(|(own, _)| own == account).map(|(_, crash)| crash)
    }

    pub(super) fn hashes(&self) -> impl Iterator<Item = &str> {
        self.hashes.iter().map(|(_, hash)| hash.as_str())
    }

    pub(super) fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Returns the `written` objects, those in the trial's namespaces, and all that these own.
    pub(super) fn for_trial(&self, written: &BTreeSet<ObjectId>) -> Vec<(&ObjectId, &Life)> {
        let is_made = |id: &&ObjectId| id.resource == "namespaces";
        let mut namespaces: Vec<_> = written.iter().filter(is_made).map(|id| &id.name).collect();
        namespaces.push(&self.namespace);
        let (mut found, mut others): (Vec<_>, Vec<_>) = self
            .objects
            .iter()
            .partition(|(id, _)| written.contains(id) || namespaces.contains(&&id.namespace));
        loop {
            let uids: BTreeSet<_> = found.iter().map(|(_, life)| uid(&life.last)).collect();
            let is_owned =
                |(_, life): &mut (&ObjectId, &Life)| owners(&life.last).any(|owner| uids.contains(owner));
            let owned: Vec<_> = others.extract_if(.., is_owned).collect();
            if owned.is_empty() {
                break;
            }
            found.extend(owned);
        }
        found.retain(|(id, _)| written.contains(id) || !DERIVED.contains(&&*id.resource));
        found
    }

    /// Names an object of the trial that the cluster is still working on: garbage that it has yet to collect,
    /// or a pod that starts or ends.
    pub fn unfinished(&self, written: &BTreeSet<ObjectId>) -> Option<&ObjectId> {
        let is_unfinished = |(id, life): &(&ObjectId, &Life)| {
            let object = &life.last;
            let is_garbage =
                owners(object).next().is_some() && owners(object).all(|owner| self.deleted.contains(owner));
            let is_pod_on_its_way = id.resource == "pods" && (is_terminating(object) || is_starting(object));
            life.exists && (is_pod_on_its_way || (is_garbage && !is_terminating(object)))
        };
        self.for_trial(written)
            .into_iter()
            .find(is_unfinished)
            .map(|(id, _)| id)
    }
}

/// A pod that can't be scheduled or can't pull its image stays as it is.
fn is_starting(pod: &Value) -> bool {
    let conditions = items(pod, "/status/conditions");
    let has = |kind: &str, status: &str| {
        let mut conditions = conditions.iter();
        conditions.any(|condition| condition["type"] == kind && condition["status"] == status)
    };
    let mut containers = items(pod, "/status/containerStatuses").iter();
    let is_stuck = containers.any(|container| text(container, "/state/waiting/reason").contains("ImagePull"));
    let has_ended = matches!(text(pod, "/status/phase"), "Succeeded" | "Failed");
    !(has("Ready", "True") || has("PodScheduled", "False") || is_stuck || has_ended)
}

/// Describes a container that was restarted between two versions of its pod, after it had failed.
fn crash(before: &Value, pod: &Value) -> Option<String> {
    const CONTAINERS: &str = "/status/containerStatuses";
    let mut containers = items(before, CONTAINERS).iter().zip(items(pod, CONTAINERS));
    containers.find_map(|(before, container)| {
        let end = &container["lastState"]["terminated"];
        let code = end["exitCode"].as_i64()?;
        let has_failed = code != 0 && (code != KILLED || end["reason"] == "OOMKilled");
        let is_restarted = container["restartCount"].as_i64() > before["restartCount"].as_i64();
        let (name, pod) = (text(container, "/name"), text(pod, "/metadata/name"));
        (has_failed && is_restarted).then(|| format!("container {name} of pod {pod} has exited with {code}"))
    })
}

#[cfg(test)]
mod tests {
    use super::{BTreeSet, History, Moment};
    use serde_json::{Value, json};

    fn object(namespace: &str, name: &str, owner: Option<&str>) -> Value {
        let owners: Vec<_> = owner.map(|uid| json!({"uid": uid})).into_iter().collect();
        json!({"metadata": {"namespace": namespace, "name": name, "uid": name, "ownerReferences": owners}})
    }

    fn history() -> History {
        let mut history = History::default();
        history.begin_trial("ns");
        history.begin_step(5);
        history
    }

    #[test]
    fn a_trial_has_its_namespace_and_what_that_owns_but_nothing_derived() {
        let mut history = history();
        history.put("secrets", object("other", "grandchild", Some("child")));
        history.put("replicasets.apps", object("other", "child", Some("web")));
        history.put("secrets", object("other", "foreign", None));
        history.put("deployments.apps", object("ns", "web", None));
        let found = history.for_trial(&BTreeSet::new());
        assert_eq!(
            found.iter().map(|(id, _)| &*id.name).collect::<Vec<_>>(),
            ["web", "grandchild"]
        );
    }

    #[test]
    fn a_hash_is_known_after_its_last_pod_until_the_next_trial() {
        let mut history = history();
        let mut pod = object("ns", "db-0", None);
        pod["metadata"]["labels"] = json!({"controller-revision-hash": "db-66b685886d"});
        history.put("pods", pod.clone());
        history.delete("pods", &pod);
        history.mark();
        assert_eq!(history.hashes().collect::<Vec<_>>(), ["66b685886d"]);
        history.begin_trial("next");
        assert_eq!(history.hashes().count(), 0);
    }

    #[test]
    fn garbage_and_starting_pods_are_unfinished() {
        let mut history = history();
        let unfinished = |history: &History| history.unfinished(&BTreeSet::new()).map(|id| id.name.clone());
        history.put("secrets", object("ns", "owner", None));
        history.put("secrets", object("ns", "child", Some("owner")));
        assert_eq!(unfinished(&history), None);
        history.delete("secrets", &object("ns", "owner", None));
        assert_eq!(unfinished(&history).unwrap(), "child");
        history.list("secrets", Vec::new());
        let mut pod = object("ns", "slow", None);
        history.put("pods", pod.clone());
        assert_eq!(unfinished(&history).unwrap(), "slow");
        pod["status"] = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        history.put("pods", pod);
        assert_eq!(unfinished(&history), None);
    }

    #[test]
    fn the_first_termination_of_a_step_is_a_moment() {
        let mut history = history();
        let mut pod = object("ns", "a", None);
        history.put("pods", pod.clone());
        pod["metadata"]["deletionTimestamp"] = "now".into();
        for version in ["7", "8"] {
            pod["metadata"]["resourceVersion"] = version.into();
            history.put("pods", pod.clone());
        }
        let revision = |step, resource: Option<&str>| {
            let terminating = resource.map(str::to_owned);
            history.revision_at(&Moment { step, terminating })
        };
        assert_eq!(
            [revision(0, None), revision(1, Some("pods")), revision(1, None)],
            [Some(5), Some(7), None]
        );
    }

    #[test]
    fn only_a_restart_after_a_failure_of_its_own_is_a_crash() {
        let mut history = history();
        let account = ("system".to_owned(), "manager".to_owned());
        let ends = [
            (0, 1, false),
            (1, 0, false),
            (2, 137, false),
            (3, 2, true),
            (3, 2, false),
        ];
        for (restarts, code, is_crash) in ends {
            let mut pod = object("system", "operator", None);
            pod["spec"] = json!({"serviceAccountName": "manager"});
            let status = json!({"restartCount": restarts, "lastState": {"terminated": {"exitCode": code}}});
            pod["status"] = json!({"containerStatuses": [status]});
            history.put("pods", pod);
            assert_eq!(history.take_crash(&account).is_some(), is_crash, "{restarts}");
        }
    }
}
