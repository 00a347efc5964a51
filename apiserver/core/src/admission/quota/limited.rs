//! The `limitedResources` of a `ResourceQuotaConfiguration`, which a namespace may use only under a quota.

use super::{QuotaCharge, spec_of};
use apiserver_objects_core::resource::Resource;
use apiserver_objects_core::status::ApiError;
use jsontree::Value;
use k8s_openapi::api::core::v1::{ResourceQuotaSpec, ScopeSelector, ScopedResourceSelectorRequirement};
use kuberules::quota::Usage;
use kubeview::View;
use kubeview::core_v1::ResourceQuota;
use serde::Deserialize;
use std::sync::Arc;

const KINDS: [(&str, &str); 3] = [
    ("apiserver.config.k8s.io/v1", "ResourceQuotaConfiguration"),
    ("resourcequota.admission.k8s.io/v1beta1", "Configuration"),
    ("resourcequota.admission.k8s.io/v1alpha1", "Configuration"),
];

/// A `ResourceQuotaConfiguration`. By default, nothing needs a quota.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct QuotaConfig {
    api_version: String,
    kind: String,
    limited_resources: Vec<Limited>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Limited {
    api_group: String,
    resource: String,
    match_contains: Vec<String>,
    match_scopes: Vec<ScopedResourceSelectorRequirement>,
}

/// Why a `ResourceQuotaConfiguration` is refused.
#[derive(Debug, thiserror::Error)]
pub enum QuotaConfigError {
    #[error(transparent)]
    Shape(#[from] serde_json::Error),
    #[error("expected the kind ResourceQuotaConfiguration of apiserver.config.k8s.io/v1")]
    Kind,
    #[error("limitedResources[{0}].resource: Required value")]
    NoResource(usize),
}

impl QuotaConfig {
    /// # Errors
    /// When the document is of another kind, has an unknown field, or names no resource.
    pub fn read(document: &Value) -> Result<Self, QuotaConfigError> {
        let config: Self = jsontree::from_value(document.clone())?;
        if !KINDS.contains(&(config.api_version.as_str(), config.kind.as_str())) {
            return Err(QuotaConfigError::Kind);
        }
        let unnamed = config
            .limited_resources
            .iter()
            .position(|limited| limited.resource.is_empty());
        match unnamed {
            Some(index) => Err(QuotaConfigError::NoResource(index)),
            None => Ok(config),
        }
    }

    pub fn limits(&self, resource: &Resource) -> bool {
        !self
            .entries(&resource.gvr.group, &resource.gvr.resource)
            .is_empty()
    }

    fn entries(&self, group: &str, resource: &str) -> Vec<&Limited> {
        let all = self.limited_resources.iter();
        all.filter(|limited| limited.api_group == group && limited.resource == resource)
            .collect()
    }

    /// Checks that the namespace's `quotas` cover each limited amount and scope of a write.
    ///
    /// # Errors
    /// Returns 403 if one isn't covered, and 500 if the object or a quota can't be decoded.
    pub fn check(&self, charge: &QuotaCharge, quotas: &[Arc<Value>]) -> Result<(), ApiError> {
        let usage = charge.new.as_ref().map_err(ApiError::clone)?;
        if charge.old.as_ref().is_some_and(|old| !grows(usage, old)) {
            return Ok(());
        }
        let entries = self.entries(&charge.resource.group, &charge.resource.resource);
        let parts: Vec<_> = entries
            .iter()
            .flat_map(|limited| &limited.match_contains)
            .collect();
        let mut names = Vec::new();
        for (name, amount) in &usage.amounts {
            if !amount.is_zero() && parts.iter().any(|part| name.contains(part.as_str())) {
                names.push(name.as_str());
            }
        }
        let mut scopes: Vec<_> = entries.iter().flat_map(|limited| &limited.match_scopes).collect();
        scopes.retain(|scope| is_in(usage, scope));
        for quota in quotas {
            let quota = ResourceQuota::new(quota);
            let spec = spec_of(quota)?;
            if usage.is_in_scope(&spec) {
                names.retain(|name| !quota.status().hard().contains_key(name));
            }
            for covered in scopes_of(spec).iter().filter(|scope| is_in(usage, scope)) {
                scopes.retain(|scope| scope.scope_name != covered.scope_name);
            }
        }
        let why = match (names.as_slice(), scopes.as_slice()) {
            ([], []) => return Ok(()),
            ([], scopes) => {
                let shown = scopes.iter().copied().map(show).collect::<Vec<_>>().join(" ");
                format!("insufficient quota to match these scopes: [{shown}]")
            }
            (names, _) => format!("insufficient quota to consume: {}", names.join(",")),
        };
        Err(ApiError::forbidden(&charge.resource, &charge.name, why))
    }
}

fn grows(new: &Usage, old: &Usage) -> bool {
    let mut amounts = new.amounts.iter();
    amounts.any(|(name, amount)| *amount > old.amounts.get(name).copied().unwrap_or_default())
}

fn is_in(usage: &Usage, scope: &ScopedResourceSelectorRequirement) -> bool {
    usage.is_in_scope(&ResourceQuotaSpec {
        scope_selector: Some(ScopeSelector {
            match_expressions: Some(vec![scope.clone()]),
        }),
        ..ResourceQuotaSpec::default()
    })
}

fn scopes_of(spec: ResourceQuotaSpec) -> Vec<ScopedResourceSelectorRequirement> {
    let exists = |scope_name: String| ScopedResourceSelectorRequirement {
        scope_name,
        operator: "Exists".to_owned(),
        values: None,
    };
    let selected = spec
        .scope_selector
        .and_then(|selector| selector.match_expressions);
    let named = spec.scopes.unwrap_or_default().into_iter().map(exists);
    named.chain(selected.unwrap_or_default()).collect()
}

/// Formats a scope as Go prints the struct.
fn show(scope: &ScopedResourceSelectorRequirement) -> String {
    let values = scope.values.as_deref().unwrap_or_default().join(" ");
    format!("{{{} {} [{values}]}}", scope.scope_name, scope.operator)
}
