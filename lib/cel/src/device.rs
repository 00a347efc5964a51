//! The CEL variable `device`, which DRA selectors in DeviceClasses and ResourceClaims use.
//!
//! Follows `staging/src/k8s.io/dynamic-resource-allocation/cel/compile.go` of Kubernetes 1.36: attributes and
//! capacities are grouped by domain, and a name without a domain belongs to the driver's domain.

use crate::decl::Decl;
use crate::env::Env;
use crate::types::Type;
use crate::value::{Amount, Key, MapValue, Text, Value};
use quantity::ParseQuantityError;
use semver::Version;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The cost limit of a selector (`CELSelectorExpressionMaxCost`).
pub const SELECTOR_BUDGET: u64 = 1_000_000;
/// The maximum total number of attributes and capacities of a device.
const MAX_ENTRIES: u64 = 32;
/// The maximum length of an attribute's value.
const MAX_VALUE: u64 = 64;
const MAX_DRIVER: u64 = 63;

/// A device as a driver publishes it. Names may have a domain: `dra.example.com/model`.
#[derive(Debug, Clone, Default)]
pub struct Device<'a> {
    pub driver: &'a str,
    pub allows_multiple_allocations: bool,
    pub attributes: Vec<(&'a str, Attribute<'a>)>,
    /// The capacities by name, as quantity strings such as `16Gi`.
    pub capacity: Vec<(&'a str, &'a str)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attribute<'a> {
    Int(i64),
    Bool(bool),
    String(&'a str),
    /// A semantic version.
    Version(&'a str),
}

/// The error for a device value that can't be parsed.
/// Each message includes its cause, so there is no `source()`.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    #[error("attribute {0}: parse semantic version: {1}")]
    Version(String, semver::Error),
    #[error("capacity {0}: {1}")]
    Capacity(String, ParseQuantityError),
}

/// Whether `text` is a semantic version, as version attributes require.
pub fn is_version(text: &str) -> bool {
    Version::parse(text).is_ok()
}

/// Returns the CEL environment for device selectors.
pub fn device_env() -> Env {
    let text = |most| Decl {
        max_elements: most,
        ..Decl::simple(Type::String)
    };
    let attribute = Decl {
        max_elements: MAX_VALUE,
        ..Decl::simple(Type::Dyn)
    };
    let by_domain = |of| Decl::map(Decl::map(of, MAX_ENTRIES), MAX_ENTRIES);
    let fields = [
        ("driver", text(MAX_DRIVER)),
        ("allowMultipleAllocations", Decl::simple(Type::Bool)),
        ("attributes", by_domain(attribute)),
        ("capacity", by_domain(Decl::simple(Type::QUANTITY))),
    ];
    let fields = fields.map(|(name, decl)| (name.to_owned(), decl));
    Env::new()
        .bindings()
        .variable("device", Decl::object("kubernetes.DRADevice", fields))
}

impl<'a> Device<'a> {
    /// Converts the device to the value of the CEL variable `device`.
    pub fn value(&self) -> Result<Value<'a>, DeviceError> {
        let mut attributes = Domains::new(self.driver);
        for (name, attribute) in &self.attributes {
            let value = match *attribute {
                Attribute::Int(value) => Value::Int(value),
                Attribute::Bool(value) => Value::Bool(value),
                Attribute::String(text) => Value::borrowed(text),
                Attribute::Version(text) => {
                    let version = Version::parse(text);
                    let version = version.map_err(|error| DeviceError::Version((*name).to_owned(), error))?;
                    Value::Semver(Arc::new(version))
                }
            };
            attributes.add(name, value);
        }
        let mut capacity = Domains::new(self.driver);
        for (name, amount) in &self.capacity {
            let amount = Amount::parse(amount.trim())
                .map_err(|error| DeviceError::Capacity((*name).to_owned(), error))?;
            capacity.add(name, Value::Quantity(Arc::new(amount)));
        }
        let fields = [
            ("driver", Value::borrowed(self.driver)),
            (
                "allowMultipleAllocations",
                Value::Bool(self.allows_multiple_allocations),
            ),
            ("attributes", attributes.value()),
            ("capacity", capacity.value()),
        ];
        Ok(Value::map(
            fields
                .into_iter()
                .map(|(name, value)| (key(name), value))
                .collect(),
        ))
    }
}

struct Domains<'a> {
    own: &'a str,
    by_name: BTreeMap<&'a str, BTreeMap<Key<'a>, Value<'a>>>,
}

impl<'a> Domains<'a> {
    fn new(own: &'a str) -> Self {
        Self {
            own,
            by_name: BTreeMap::new(),
        }
    }

    fn add(&mut self, name: &'a str, value: Value<'a>) {
        let (domain, id) = name.split_once('/').unwrap_or((self.own, name));
        self.by_name.entry(domain).or_default().insert(key(id), value);
    }

    fn value(self) -> Value<'a> {
        let domains = self.by_name.into_iter();
        let domains = domains.map(|(domain, entries)| (key(domain), Value::map(entries)));
        Value::Map(MapValue::Nested(Arc::new(domains.collect())))
    }
}

fn key(name: &str) -> Key<'_> {
    Key::String(Text::Borrowed(name))
}

#[cfg(test)]
mod tests {
    use super::{Attribute, Device, SELECTOR_BUDGET, device_env};
    use crate::program::Run;

    #[test]
    fn selectors_read_a_device_as_upstreams_do() {
        let device = Device {
            driver: "gpu.example.com",
            allows_multiple_allocations: false,
            attributes: vec![
                ("model", Attribute::String("a100")),
                ("index", Attribute::Int(3)),
                ("healthy", Attribute::Bool(true)),
                ("firmware", Attribute::Version("2.10.0")),
                ("pci.example.com/root", Attribute::String("pci0")),
            ],
            capacity: vec![("memory", "40Gi")],
        };
        let env = device_env();
        for (expression, wanted) in [
            (r#"device.driver == "gpu.example.com""#, Ok(true)),
            (
                r#"device.attributes["gpu.example.com"].model == "a100""#,
                Ok(true),
            ),
            (r#"device.attributes["gpu.example.com"].index > 3"#, Ok(false)),
            (r#"device.attributes["gpu.example.com"].healthy"#, Ok(true)),
            (
                r#"device.attributes["gpu.example.com"].firmware.isGreaterThan(semver("2.9.0"))"#,
                Ok(true),
            ),
            (r#"device.attributes["pci.example.com"].root == "pci0""#, Ok(true)),
            (
                r#"device.capacity["gpu.example.com"].memory.compareTo(quantity("20Gi")) >= 0"#,
                Ok(true),
            ),
            // A domain that the device doesn't have reads as an empty map, not as an error.
            (r#"has(device.attributes["other.example.com"].model)"#, Ok(false)),
            (r#""model" in device.attributes["other.example.com"]"#, Ok(false)),
            (r#""other.example.com" in device.attributes"#, Ok(false)),
            (
                r#"device.attributes["other.example.com"].model == "a100""#,
                Err("no such key: model"),
            ),
            (
                r#"cel.bind(gpu, device.attributes["gpu.example.com"], gpu.healthy && gpu.index == 3)"#,
                Ok(true),
            ),
            ("device.allowMultipleAllocations", Ok(false)),
        ] {
            let program = env
                .compile(expression)
                .unwrap_or_else(|error| panic!("{expression}: {error}"));
            let mut run = Run::with_budget(SELECTOR_BUDGET);
            run.set("device", device.value().expect("a device"));
            let result = run.test(&program).map_err(|error| error.to_string());
            assert_eq!(result, wanted.map_err(str::to_owned), "{expression}");
        }
    }

    #[test]
    fn a_version_that_is_none_is_an_error() {
        let device = Device {
            attributes: vec![("firmware", Attribute::Version("two"))],
            ..Device::default()
        };
        assert!(device.value().is_err());
    }
}
