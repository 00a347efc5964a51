//! The region and the zone of a machine.

use apiserver_server::store_health::Machine;
use clap::Args;
use kuberules::names::{self, LABEL_MAX};
use serde::Serialize;
use std::collections::BTreeMap;

const REGION_LABEL: &str = "topology.kubernetes.io/region";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// Where a machine is. It is never copied from another machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args, Serialize)]
pub struct Location {
    /// Region of this machine; a node gets it as the label `topology.kubernetes.io/region`
    #[arg(long, value_parser = label_value)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Zone of this machine; a node gets it as the label `topology.kubernetes.io/zone`
    #[arg(long, value_parser = label_value)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

impl From<&Machine> for Location {
    fn from(machine: &Machine) -> Self {
        Self {
            region: machine.region.clone(),
            zone: machine.zone.clone(),
        }
    }
}

impl Location {
    /// Reads the region and zone from a node's topology labels.
    pub fn from_labels(labels: &BTreeMap<String, String>) -> Self {
        let value = |key| labels.get(key).filter(|value| !value.is_empty()).cloned();
        Self {
            region: value(REGION_LABEL),
            zone: value(ZONE_LABEL),
        }
    }

    /// Formats the location as `[region/zone] `, or as an empty string if neither is known.
    pub fn prefix(&self) -> String {
        match (&self.region, &self.zone) {
            (Some(region), Some(zone)) => format!("[{region}/{zone}] "),
            (Some(one), None) | (None, Some(one)) => format!("[{one}] "),
            (None, None) => String::new(),
        }
    }

    /// Returns the topology labels for a node in this location.
    pub fn labels(&self) -> BTreeMap<String, String> {
        [(REGION_LABEL, &self.region), (ZONE_LABEL, &self.zone)]
            .into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), value.clone()?)))
            .collect()
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected up to {LABEL_MAX} letters, digits, `-`, `_` and `.`, with a letter or digit at both ends")]
pub struct InvalidLabelValue;

/// Validates a non-empty label value. Source: `IsValidLabelValue` (1.36).
pub fn label_value(text: &str) -> Result<String, InvalidLabelValue> {
    if !text.is_empty() && names::label_value(text).is_empty() {
        return Ok(text.to_owned());
    }
    Err(InvalidLabelValue)
}

#[cfg(test)]
mod tests {
    use super::label_value;

    #[test]
    fn only_values_of_labels_name_a_place() {
        for good in ["a", "eu-west-1", "Rack_7.b", "010", &"a".repeat(63)] {
            assert_eq!(label_value(good).as_deref(), Ok(good));
        }
        for bad in [
            "",
            "-a",
            "a.",
            "eu west",
            "eu/west",
            "zürich",
            "a\nb",
            &"a".repeat(64),
        ] {
            assert!(label_value(bad).is_err(), "{bad}");
        }
    }
}
