//! The parts that Trireme has built in, and the cluster's list of those that are turned off.
//!
//! The list is an annotation of the Namespace `kube-system`. That object can't be deleted, it exists before
//! any component has a permission, nodes may read it, and the roles `admin` and `edit` can't change it.
//!
//! While a component doesn't know the list, it changes nothing: a guess could set a part up against its
//! replacement, or remove one that is in use.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::fmt;
use std::str::FromStr;

/// The Namespace that has the list, and the objects of the built-in parts.
pub const NAMESPACE: &str = "kube-system";
/// The annotation with the names of the disabled parts, separated by commas.
pub const ANNOTATION: &str = "trireme.io/disabled";
/// The name of the Service with the cluster's DNS address, and of the ConfigMap with the DNS settings.
pub const DNS_NAME: &str = "kube-dns";
/// The label of that Service while the nodes answer for it. Service proxies skip a Service with this label.
/// Otherwise they would reject its traffic, because it has no endpoints.
pub const DNS_MARK: (&str, &str) = ("service.kubernetes.io/service-proxy-name", "trireme-dns");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    LoadBalancer,
    NetworkPolicy,
    ServiceProxy,
    Dns,
    DefaultStorageClass,
    Metrics,
    ServiceFailover,
}

/// The parts that are turned off.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Disabled(u8);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} isn't a built-in part; the parts are {all}", all = Part::ALL.map(Part::name).join(", "))]
pub struct UnknownPart(String);

impl Part {
    pub const ALL: [Self; 7] = [
        Self::LoadBalancer,
        Self::NetworkPolicy,
        Self::ServiceProxy,
        Self::Dns,
        Self::DefaultStorageClass,
        Self::Metrics,
        Self::ServiceFailover,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::LoadBalancer => "load-balancer",
            Self::NetworkPolicy => "network-policy",
            Self::ServiceProxy => "service-proxy",
            Self::Dns => "dns",
            Self::DefaultStorageClass => "default-storage-class",
            Self::Metrics => "metrics",
            Self::ServiceFailover => "service-failover",
        }
    }

    fn bit(self) -> u8 {
        1 << (self as u8)
    }
}

impl FromStr for Part {
    type Err = UnknownPart;

    fn from_str(name: &str) -> Result<Self, UnknownPart> {
        let found = Self::ALL.into_iter().find(|part| part.name() == name);
        found.ok_or_else(|| UnknownPart(name.to_owned()))
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Disabled {
    /// Reads the list from the metadata of [`NAMESPACE`].
    ///
    /// # Errors
    /// When the list is invalid. The state of every part is then unknown.
    pub fn from_namespace(namespace: &ObjectMeta) -> Result<Self, UnknownPart> {
        let list = namespace.annotations.as_ref().and_then(|all| all.get(ANNOTATION));
        list.map_or("", String::as_str).parse()
    }

    pub fn contains(self, part: Part) -> bool {
        self.0 & part.bit() != 0
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[must_use]
    pub fn with(self, part: Part) -> Self {
        Self(self.0 | part.bit())
    }

    #[must_use]
    pub fn without(self, part: Part) -> Self {
        Self(self.0 & !part.bit())
    }

    pub fn parts(self) -> impl Iterator<Item = Part> {
        Part::ALL.into_iter().filter(move |part| self.contains(*part))
    }
}

impl From<&[Part]> for Disabled {
    fn from(parts: &[Part]) -> Self {
        parts.iter().copied().fold(Self::default(), Self::with)
    }
}

impl FromStr for Disabled {
    type Err = UnknownPart;

    fn from_str(list: &str) -> Result<Self, UnknownPart> {
        let mut names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
        names.try_fold(Self::default(), |all, name| Ok(all.with(name.parse()?)))
    }
}

impl fmt::Display for Disabled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.parts().map(Part::name).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::{Disabled, Part};

    #[test]
    fn a_list_is_written_in_one_order_without_repeats() {
        let list: Disabled = "metrics, dns,metrics,".parse().expect("a list");
        assert_eq!(list.to_string(), "dns,metrics");
        assert_eq!(list.without(Part::Dns).to_string(), "metrics");
        assert_eq!("".parse(), Ok(Disabled::default()));
    }

    #[test]
    fn one_unknown_name_makes_the_whole_list_invalid() {
        let error = "dns,servicelb"
            .parse::<Disabled>()
            .expect_err("an error")
            .to_string();
        assert!(
            error.contains("servicelb") && error.contains("load-balancer"),
            "{error}"
        );
    }
}
