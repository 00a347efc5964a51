//! The questions that many rules ask about objects: ages, conditions, Events and owners.

use crate::kind::{self, Kind};
use crate::report::Reference;
use crate::source::{Lookup, Source};
use jiff::Timestamp;
use jsontree::Value;
use kuberules::built_in::Part;
use kuberules::selector::{Operator, Selector};
use kuberules::status::is_terminal_phase;
use kubeview::core_v1::{self, Pod};
use kubeview::meta_v1::{Condition, LabelSelector, ObjectMeta};
use kubeview::{List, Object, Read, View};

/// The seconds after which a state that healthy objects pass through quickly is a problem.
pub(crate) const GRACE_PERIOD: i64 = 30;
/// The same for what may be slow although nothing has failed, such as the pull of an image.
pub(crate) const LONG_GRACE_PERIOD: i64 = 120;
/// The seconds within which the objects of one manifest are created, in any order.
pub(crate) const APPLY_WINDOW: i64 = 10;

#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub source: &'a dyn Source,
    pub now: Timestamp,
}

pub(crate) struct Event {
    pub reason: String,
    pub message: String,
    pub is_warning: bool,
    pub count: i64,
    /// The seconds since it last occurred.
    pub age: i64,
    /// The seconds from its first occurrence to its last.
    pub seconds: i64,
}

impl Context<'_> {
    /// Returns the seconds since `time`.
    pub(crate) fn since(&self, time: Option<&str>) -> Option<i64> {
        Some(self.now.as_second() - time?.parse::<Timestamp>().ok()?.as_second())
    }

    pub(crate) fn age(&self, object: &Value) -> i64 {
        self.since(metadata(object).creation_timestamp()).unwrap_or(0)
    }

    /// Returns the seconds for which a condition has had its status.
    pub(crate) fn lasted(&self, object: &Value, condition: Condition<'_>) -> i64 {
        self.since(condition.last_transition_time())
            .unwrap_or_else(|| self.age(object))
    }

    /// Returns the seconds since the last write to any part of the object.
    pub(crate) fn unchanged_for(&self, object: &Value) -> i64 {
        let writes = metadata(object).managed_fields().iter();
        writes
            .filter_map(|write| self.since(write.time()))
            .fold(self.age(object), i64::min)
    }

    pub(crate) fn find(&self, object: &Reference) -> Option<Value> {
        match self.source.get(object) {
            Lookup::Found(object) => Some(object),
            Lookup::Absent | Lookup::Unknown => None,
        }
    }

    /// Whether a built-in part is turned on, if that is known.
    pub(crate) fn runs(&self, part: Part) -> Option<bool> {
        Some(!self.source.disabled_parts()?.contains(part))
    }

    pub(crate) fn is_absent(&self, object: &Reference) -> bool {
        self.source.get(object) == Lookup::Absent
    }

    pub(crate) fn all(&self, kind: Kind<'_>, namespace: &str) -> Option<Vec<Reference>> {
        self.source.select(kind, namespace, &Selector::default())
    }

    /// Reads objects one at a time.
    pub(crate) fn read(&self, objects: Vec<Reference>) -> impl Iterator<Item = Value> {
        objects.into_iter().filter_map(|object| self.find(&object))
    }

    /// Reads the objects of a kind. There are none if they can't be listed, so don't conclude
    /// that one is absent.
    pub(crate) fn visible(&self, kind: Kind<'_>, namespace: &str) -> impl Iterator<Item = Value> {
        self.read(self.all(kind, namespace).unwrap_or_default())
    }

    /// Reads the matching pods that haven't ended.
    pub(crate) fn pods(&self, namespace: &str, selector: &Selector) -> Option<impl Iterator<Item = Value>> {
        let pods = self.source.select(kind::POD, namespace, selector)?;
        Some(self.read(pods).filter(|pod| !has_ended(pod)))
    }

    /// Returns the Events about an object, the newest first.
    pub(crate) fn events(&self, object: &Value) -> Vec<Event> {
        let own = metadata(object);
        let static_uid = own.annotations().get("kubernetes.io/config.mirror").unwrap_or("");
        let mut events = Vec::new();
        for stored in self.source.events(&Reference::to(object)) {
            let event = core_v1::Event::new(&stored);
            // A kubelet gives the name of its node as the UID, and a static pod's own UID for its mirror.
            if !["", own.uid(), own.name(), static_uid].contains(&event.involved_object().uid()) {
                continue;
            }
            let last = event
                .series()
                .last_observed_time()
                .or(event.last_timestamp())
                .or(event.event_time());
            let age = self.since(last).unwrap_or_else(|| self.age(&stored));
            let first = self.since(event.first_timestamp().or(event.event_time()));
            events.push(Event {
                reason: event.reason().to_owned(),
                message: event.message().to_owned(),
                is_warning: event.type_() == "Warning",
                count: event.count().max(event.series().count()).max(1),
                seconds: first.map_or(0, |first| first - age),
                age,
            });
        }
        events.sort_by_key(|event| event.age);
        events
    }

    /// Returns the message of the newest Event that has one of these reasons, or an empty text.
    pub(crate) fn reported(&self, object: &Value, reasons: &[&str]) -> String {
        let mut events = self.events(object).into_iter();
        events
            .find(|event| reasons.contains(&event.reason.as_str()))
            .map_or_else(String::new, |event| event.message)
    }
}

pub(crate) fn metadata(object: &Value) -> ObjectMeta<'_> {
    Object::new(object).metadata()
}

pub(crate) fn is_deleted(object: &Value) -> bool {
    metadata(object).deletion_timestamp().is_some()
}

pub(crate) fn has_ended(pod: &Value) -> bool {
    is_terminal_phase(Pod::new(pod).status().phase())
}

/// The conditions of any kind, as far as they follow the API conventions.
pub(crate) fn conditions(object: &Value) -> List<'_, Condition<'_>> {
    List::read(object["status"].get("conditions"))
}

/// Returns a condition, which reads as empty if the object lacks it.
pub(crate) fn condition<'a>(object: &'a Value, name: &str) -> Condition<'a> {
    conditions(object).find_type(name).unwrap_or_default()
}

pub(crate) fn holds(object: &Value, name: &str) -> bool {
    condition(object, name).status() == "True"
}

pub(crate) fn controller_of(object: &Value) -> Option<Reference> {
    let metadata = metadata(object);
    let owner = metadata
        .owner_references()
        .iter()
        .find(|owner| owner.controller() == Some(true))?;
    let kind = Kind(owner.api_version(), owner.kind());
    // The API doesn't restrict these texts.
    let is_name = |text: &str| text.len() <= 320 && !text.contains(char::is_control);
    (kind != kind::NODE && [kind.0, kind.1, owner.name()].into_iter().all(is_name))
        .then(|| kind.named(metadata.namespace(), owner.name()))
}

/// Returns the workload whose template a pod is made from, or the pod itself.
pub(crate) fn workload_of(pod: &Value) -> Reference {
    let Some(owner) = controller_of(pod) else {
        return Reference::to(pod);
    };
    let hash = metadata(pod).labels().get("pod-template-hash");
    match hash.and_then(|hash| owner.name.strip_suffix(hash)?.strip_suffix('-')) {
        Some(name) if owner.kind() == kind::REPLICA_SET => kind::DEPLOYMENT.named(&owner.namespace, name),
        _ => owner,
    }
}

/// Converts a selector. An absent one matches nothing.
pub(crate) fn selector(source: LabelSelector<'_>) -> Selector {
    if !source.is_set() {
        return Selector::nothing();
    }
    let mut selector = Selector::from_labels(source.match_labels().iter());
    for expression in source.match_expressions() {
        selector.add(
            expression.key(),
            Operator::from_name(expression.operator()),
            expression.values(),
        );
    }
    selector
}

pub(crate) fn selects(selector: &Selector, metadata: ObjectMeta<'_>) -> bool {
    selector.matches_labels(|key| metadata.labels().get(key))
}
