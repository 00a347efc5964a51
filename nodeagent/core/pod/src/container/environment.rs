//! Environment variables: `env`, `envFrom`, services, and `$(NAME)` references.

use super::ConfigError;
use super::downward::{field_value, resource_value};
use super::env_file::value_of;
use super::variables::{Variables, expand};
use crate::limits::Budget;
use crate::pod_model::{PodContainer, PodModel};
use k8s_openapi::api::core::v1::{ConfigMap, EnvVarSource, FileKeySelector, Secret, Service};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use std::collections::BTreeMap;

/// Limits the total bytes scanned, because an env file is searched once for each variable that refers to it.
const MAX_SEARCHED_BYTES: usize = 64 << 20;

/// The objects and values that environment variables refer to. The caller fetches them in advance.
#[derive(Debug, Clone, Default)]
pub struct EnvironmentSources {
    /// The referenced ConfigMaps of the pod's namespace, by name.
    pub config_maps: BTreeMap<String, ConfigMap>,
    pub secrets: BTreeMap<String, Secret>,
    /// See [`service_environment`].
    pub services: BTreeMap<String, String>,
    /// The files in volumes that define variables, by volume and path. Missing files aren't in the map.
    pub files: BTreeMap<(String, String), String>,
    /// Where those volumes are on the machine.
    pub volume_paths: BTreeMap<String, String>,
    pub pod_ips: Vec<String>,
    pub host_ips: Vec<String>,
    pub allocatable: BTreeMap<String, Quantity>,
}

/// Returns the container's environment variables in the order of their first definition.
///
/// # Errors
/// When a required reference is missing, a field doesn't exist, or the variables are too large.
pub fn environment(
    model: &PodModel,
    container: &PodContainer,
    sources: &EnvironmentSources,
) -> Result<Vec<(String, String)>, ConfigError> {
    let mut result = Variables::new();
    let mut searched = Budget::new("the env files, counted for each variable,", MAX_SEARCHED_BYTES);
    for from in container.spec.env_from.iter().flatten() {
        let prefix = from.prefix.as_deref().unwrap_or_default();
        if let Some(reference) = &from.config_map_ref {
            match sources.config_maps.get(&reference.name) {
                Some(map) => result.extend(prefix, map.data.iter().flatten().map(|(k, v)| (k, v.clone())))?,
                None => missing("configmap", &reference.name, reference.optional)?,
            }
        }
        if let Some(reference) = &from.secret_ref {
            match sources.secrets.get(&reference.name) {
                Some(secret) => result.extend(
                    prefix,
                    secret
                        .data
                        .iter()
                        .flatten()
                        .map(|(k, v)| (k, String::from_utf8_lossy(&v.0).into_owned())),
                )?,
                None => missing("secret", &reference.name, reference.optional)?,
            }
        }
    }
    for variable in container.spec.env.iter().flatten() {
        let value = match (&variable.value, &variable.value_from) {
            (_, Some(from)) => match from_source(model, container, from, sources, &mut searched)? {
                Some(value) => value,
                None => continue,
            },
            (Some(value), None) => expand(value, &mut Variables::budget(), |name| {
                result
                    .get(name)
                    .or_else(|| sources.services.get(name).map(String::as_str))
            })?,
            (None, None) => String::new(),
        };
        result.set(variable.name.clone(), value)?;
    }
    // The variables of Services come last and never replace those of the container.
    for (name, value) in &sources.services {
        if result.get(name).is_none() {
            result.set(name.clone(), value.clone())?;
        }
    }
    Ok(result.into_list())
}

fn from_source(
    model: &PodModel,
    container: &PodContainer,
    from: &EnvVarSource,
    sources: &EnvironmentSources,
    searched: &mut Budget,
) -> Result<Option<String>, ConfigError> {
    if let Some(field) = &from.field_ref {
        return field_value(model, &field.field_path, &sources.pod_ips, &sources.host_ips).map(Some);
    }
    if let Some(resource) = &from.resource_field_ref {
        return resource_value(model, resource, container.name(), &sources.allocatable).map(Some);
    }
    if let Some(reference) = &from.config_map_key_ref {
        let Some(map) = sources.config_maps.get(&reference.name) else {
            return missing("configmap", &reference.name, reference.optional).map(|()| None);
        };
        let value = map.data.as_ref().and_then(|d| d.get(&reference.key)).cloned();
        let name = &reference.name;
        let key = &reference.key;
        return keyed(model, "ConfigMap", name, key, reference.optional, value);
    }
    if let Some(reference) = &from.secret_key_ref {
        let Some(secret) = sources.secrets.get(&reference.name) else {
            return missing("secret", &reference.name, reference.optional).map(|()| None);
        };
        let value = secret.data.as_ref().and_then(|d| d.get(&reference.key));
        let value = value.map(|v| String::from_utf8_lossy(&v.0).into_owned());
        let name = &reference.name;
        let key = &reference.key;
        return keyed(model, "Secret", name, key, reference.optional, value);
    }
    if let Some(reference) = &from.file_key_ref {
        return from_file(reference, sources, searched);
    }
    Err(ConfigError::Invalid("unsupported env value source".to_owned()))
}

fn from_file(
    reference: &FileKeySelector,
    sources: &EnvironmentSources,
    searched: &mut Budget,
) -> Result<Option<String>, ConfigError> {
    let FileKeySelector { key, path, .. } = reference;
    let location = (reference.volume_name.clone(), path.clone());
    let file = sources.files.get(&location);
    searched.spend(file.map_or(0, String::len))?;
    let value = match file {
        Some(file) => value_of(file, key).map_err(|error| {
            let text = format!(
                "couldn't parse env file {path:?} in volume {:?}: {error}",
                location.0
            );
            ConfigError::Invalid(text)
        })?,
        None => None,
    };
    if value.is_none() && reference.optional != Some(true) {
        let volume = sources.volume_paths.get(&location.0).unwrap_or(&location.0);
        let text = format!("environment variable key {key:?} not found in file \"{volume}/{path}\"");
        return Err(ConfigError::Invalid(text));
    }
    Ok(value)
}

fn missing(kind: &'static str, name: &str, optional: Option<bool>) -> Result<(), ConfigError> {
    if optional == Some(true) {
        return Ok(());
    }
    Err(ConfigError::NotFound {
        kind,
        name: name.to_owned(),
    })
}

fn keyed(
    model: &PodModel,
    kind: &'static str,
    name: &str,
    key: &str,
    optional: Option<bool>,
    value: Option<String>,
) -> Result<Option<String>, ConfigError> {
    if value.is_none() && optional != Some(true) {
        return Err(ConfigError::KeyMissing {
            kind,
            namespace: model.namespace.clone(),
            name: name.to_owned(),
            key: key.to_owned(),
        });
    }
    Ok(value)
}

/// Returns `<NAME>_SERVICE_HOST` and the related variables for a pod in `namespace`. The Service
/// `default/kubernetes` is always included, and the Services of `namespace` if `links` is set. Follows
/// `pkg/kubelet/envvars`.
pub fn service_environment<'a>(
    services: impl Iterator<Item = &'a Service>,
    namespace: &str,
    links: bool,
) -> BTreeMap<String, String> {
    let mut result = BTreeMap::new();
    for service in services {
        let name = service.metadata.name.as_deref().unwrap_or_default();
        let of = service.metadata.namespace.as_deref().unwrap_or_default();
        let master = of == "default" && name == "kubernetes";
        if !(master || links && of == namespace) {
            continue;
        }
        let Some(spec) = &service.spec else { continue };
        let ip = spec.cluster_ip.as_deref().unwrap_or_default();
        if ip.is_empty() || ip == "None" {
            continue;
        }
        let upper = name.to_uppercase().replace('-', "_");
        let ports = spec.ports.as_deref().unwrap_or_default();
        let Some(first) = ports.first() else { continue };
        let protocol = |p: &Option<String>| p.clone().unwrap_or_else(|| "TCP".to_owned());
        result.insert(format!("{upper}_SERVICE_HOST"), ip.to_owned());
        result.insert(format!("{upper}_SERVICE_PORT"), first.port.to_string());
        let host = if ip.contains(':') {
            format!("[{ip}]")
        } else {
            ip.to_owned()
        };
        let url = |port: i32, proto: &str| format!("{}://{host}:{port}", proto.to_lowercase());
        result.insert(
            format!("{upper}_PORT"),
            url(first.port, &protocol(&first.protocol)),
        );
        for port in ports {
            let proto = protocol(&port.protocol);
            if let Some(port_name) = port.name.as_deref().filter(|n| !n.is_empty()) {
                let suffix = port_name.to_uppercase().replace('-', "_");
                result.insert(format!("{upper}_SERVICE_PORT_{suffix}"), port.port.to_string());
            }
            let prefix = format!("{upper}_PORT_{}_{}", port.port, proto.to_uppercase());
            result.insert(prefix.clone(), url(port.port, &proto));
            result.insert(format!("{prefix}_PROTO"), proto.to_lowercase());
            result.insert(format!("{prefix}_PORT"), port.port.to_string());
            result.insert(format!("{prefix}_ADDR"), ip.to_owned());
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::{EnvironmentSources, environment};
    use crate::pod_model::PodModel;
    use serde_json::json;
    use std::sync::Arc;

    #[test]
    fn variables_come_from_files_that_other_containers_wrote() {
        let variable = |name: &str, key: &str, optional: bool| {
            json!({"name": name, "valueFrom": {"fileKeyRef":
                {"volumeName": "data", "path": "config.env", "key": key, "optional": optional}}})
        };
        let environment = |variables, files: &[&str]| {
            let pod =
                json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "env": variables}]}});
            let model = PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")));
            let location = ("data".to_owned(), "config.env".to_owned());
            let sources = EnvironmentSources {
                files: files
                    .iter()
                    .map(|text| (location.clone(), (*text).to_owned()))
                    .collect(),
                ..EnvironmentSources::default()
            };
            environment(&model, &model.containers[0], &sources)
        };
        let found = environment(
            json!([variable("A", "X", false), variable("B", "Y", true)]),
            &["X='1'"],
        );
        assert_eq!(found, Ok(vec![("A".to_owned(), "1".to_owned())]));
        assert_eq!(
            environment(json!([variable("B", "Y", true)]), &[]),
            Ok(Vec::new())
        );
        let missing = environment(json!([variable("B", "Y", false)]), &["X='1'"]);
        let text = missing.expect_err("a missing key").to_string();
        assert!(text.contains("key \"Y\" not found"), "{text}");
    }

    #[test]
    fn an_ipv6_address_has_brackets_only_in_urls() {
        let service =
            json!({"metadata": {"name": "db"}, "spec": {"clusterIP": "fd00::1", "ports": [{"port": 5}]}});
        let service: super::Service = serde_json::from_value(service).expect("a Service");
        let all = super::service_environment([&service].into_iter(), "", true);
        assert_eq!(all["DB_PORT"], "tcp://[fd00::1]:5");
        assert_eq!(all["DB_SERVICE_HOST"], "fd00::1");
    }
}
