//! Estimates the memory of an object in a server: its JSON in the watch cache, and its decoded copies in the
//! controllers and the scheduler.
//!
//! In one run of a debug build, a server's `RssAnon` grew by 52 to 88% of the estimate for ConfigMaps, CRDs
//! and custom resources, and by 15% for Deployments with long lists. For small pods it grew by 150%, which
//! includes the fixed caches and Events. A restart added a fifth.

use jsontree::Value;
use kubeview::{Object, View};
use std::ops::{Add, Sub};

/// The cache's entry, the garbage collector's node, and the indexes.
const OBJECT_BYTES: u64 = 3 << 10;
/// No component decodes Events, so they only have an entry.
const EVENT_BYTES: u64 = 768;
/// The structs of pods and their templates take about this much, however few fields are set.
const WORKLOAD_BYTES: u64 = 20 << 10;
const WORKLOADS: [&str; 8] = [
    "CronJob",
    "DaemonSet",
    "Deployment",
    "Job",
    "Pod",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
];
/// The first nested objects are mostly fields of structs, which exist anyway.
/// The rest are items of long lists.
const OBJECTS: Tariff = Tariff {
    usual_count: 128,
    usual_bytes: 128,
    further_bytes: 640,
};
const VALUES: Tariff = Tariff {
    usual_count: 512,
    usual_bytes: 20,
    further_bytes: 128,
};

/// Bytes of a server's memory and of the store. A subtraction stops at zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    pub memory: u64,
    pub stored: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Extent {
    /// The length of the JSON.
    pub bytes: u64,
    /// The numbers of JSON objects, and of members and list items, outside `managedFields`, which no
    /// component keeps.
    pub objects: u64,
    pub values: u64,
}

struct Tariff {
    usual_count: u64,
    usual_bytes: u64,
    further_bytes: u64,
}

/// Whether a built-in kind is Pod, or one that creates pods.
pub(crate) fn is_workload(kind: &str) -> bool {
    WORKLOADS.contains(&kind)
}

impl Cost {
    /// No component decodes more of a custom resource than its metadata. The rest stays text.
    pub(crate) fn for_custom_resource(object: &Value) -> Self {
        let bytes = object.size().bytes as u64;
        let extent = Extent {
            bytes,
            ..Extent::measure_part(object, &object["metadata"])
        };
        extent.with_long_lists(OBJECT_BYTES + bytes + extent.usual().max(bytes))
    }
}

impl Tariff {
    fn usual(&self, count: u64) -> u64 {
        count.min(self.usual_count) * self.usual_bytes
    }

    fn further(&self, count: u64) -> u64 {
        count.saturating_sub(self.usual_count) * self.further_bytes
    }
}

impl Extent {
    pub(crate) fn measure(object: &Value) -> Self {
        Self::measure_part(object, object)
    }

    /// Measures a `part` of `object` that includes the metadata.
    fn measure_part(object: &Value, part: &Value) -> Self {
        let managed_fields = Object::new(object).metadata().managed_fields().raw();
        let (size, managed) = (part.size(), managed_fields.map(Value::size).unwrap_or_default());
        Self {
            bytes: size.bytes as u64,
            objects: (size.objects - managed.objects) as u64,
            values: (size.values - managed.values) as u64,
        }
    }

    fn usual(self) -> u64 {
        OBJECTS.usual(self.objects) + VALUES.usual(self.values)
    }

    /// Whether the decoded object may take many times the size of its text.
    pub(crate) fn has_long_lists(self) -> bool {
        self.with_long_lists(0).memory > 0
    }

    /// The cost of an object of a built-in kind.
    pub(crate) fn cost(self, kind: &str) -> Cost {
        let least = if is_workload(kind) { WORKLOAD_BYTES } else { 0 };
        self.with_long_lists(least.max(OBJECT_BYTES + self.bytes + self.usual().max(self.bytes)))
    }

    pub(crate) fn cost_of_event(self) -> Cost {
        self.with_long_lists(EVENT_BYTES + self.bytes)
    }

    fn with_long_lists(self, memory: u64) -> Cost {
        Cost {
            memory: memory + OBJECTS.further(self.objects) + VALUES.further(self.values),
            stored: self.bytes,
        }
    }
}

impl Add for Cost {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            memory: self.memory + other.memory,
            stored: self.stored + other.stored,
        }
    }
}

impl Sub for Cost {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            memory: self.memory.saturating_sub(other.memory),
            stored: self.stored.saturating_sub(other.stored),
        }
    }
}
