//! Which AppArmor profile a container runs in. Follows `pkg/security/apparmor` of Kubernetes 1.36.

use super::ConfigError;
use crate::runtime_spec::SecurityProfile;
use k8s_openapi::api::core::v1::{AppArmorProfile, Container, Pod};

/// The prefix of the annotations in which static pods and old manifests set a profile.
/// The container's name follows.
const PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
const LOCALHOST: &str = "localhost/";

/// Whether a pod requires a machine with AppArmor.
pub(crate) fn needs_app_armor(pod: &Pod) -> bool {
    let spec = pod.spec.as_ref();
    let shared = spec.and_then(|spec| spec.security_context.as_ref()?.app_armor_profile.as_ref());
    let containers = spec.into_iter().flat_map(|spec| {
        let inits = spec.init_containers.iter().flatten();
        spec.containers.iter().chain(inits)
    });
    let own = containers.filter_map(|c| c.security_context.as_ref()?.app_armor_profile.as_ref());
    let named = own.chain(shared).any(|profile| profile.type_ != "Unconfined");
    let mut annotations = pod.metadata.annotations.iter().flatten();
    named || annotations.any(|(key, value)| key.starts_with(PREFIX) && value != "unconfined")
}

/// Returns the container's AppArmor profile. `None` leaves the choice to the runtime, which has a
/// default profile.
pub(super) fn app_armor(pod: &Pod, container: &Container) -> Result<Option<SecurityProfile>, ConfigError> {
    let own = container.security_context.as_ref();
    if let Some(profile) = own.and_then(|own| own.app_armor_profile.as_ref()) {
        return parse(profile).map(Some);
    }
    let annotations = pod.metadata.annotations.as_ref();
    let annotated = annotations.and_then(|all| all.get(&format!("{PREFIX}{}", container.name)));
    match annotated.map(String::as_str) {
        Some("runtime/default") => return Ok(Some(SecurityProfile::RuntimeDefault)),
        Some("unconfined") => return Ok(Some(SecurityProfile::Unconfined)),
        Some(text) if text.starts_with(LOCALHOST) => {
            return localhost(text.strip_prefix(LOCALHOST)).map(Some);
        }
        _ => {}
    }
    let spec = pod.spec.as_ref();
    let shared = spec.and_then(|spec| spec.security_context.as_ref()?.app_armor_profile.as_ref());
    shared.map(parse).transpose()
}

fn parse(profile: &AppArmorProfile) -> Result<SecurityProfile, ConfigError> {
    match profile.type_.as_str() {
        "RuntimeDefault" => Ok(SecurityProfile::RuntimeDefault),
        "Unconfined" => Ok(SecurityProfile::Unconfined),
        "Localhost" => localhost(profile.localhost_profile.as_deref()),
        other => Err(ConfigError::Invalid(format!(
            "unknown apparmor profile type: \"{other}\""
        ))),
    }
}

/// A profile that the administrator has loaded into the kernel.
fn localhost(name: Option<&str>) -> Result<SecurityProfile, ConfigError> {
    match name.map(str::trim) {
        None | Some("") => Err(ConfigError::Invalid(
            "missing localhost apparmor profile name".to_owned(),
        )),
        Some(name) => Ok(SecurityProfile::Localhost(name.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::{app_armor, needs_app_armor};
    use crate::runtime_spec::SecurityProfile::{Localhost, RuntimeDefault, Unconfined};
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::{Value, json};

    fn pod(shared: Value, own: Value, annotation: &str) -> Pod {
        let mut pod = json!({"metadata": {"annotations": {}}, "spec": {
            "securityContext": {"appArmorProfile": shared},
            "containers": [{"name": "c", "securityContext": {"appArmorProfile": own}}]}});
        if !annotation.is_empty() {
            let key = "container.apparmor.security.beta.kubernetes.io/c";
            pod["metadata"]["annotations"][key] = json!(annotation);
        }
        serde_json::from_value(pod).expect("a pod")
    }

    #[test]
    fn a_containers_profile_comes_first_then_the_annotation_then_the_pods() {
        let profile = |kind: &str| json!({"type": kind});
        let mine = json!({"type": "Localhost", "localhostProfile": "mine"});
        let null = Value::Null;
        for (pod, expected, needed) in [
            (pod(null.clone(), null.clone(), ""), None, false),
            (
                pod(profile("RuntimeDefault"), null.clone(), ""),
                Some(RuntimeDefault),
                true,
            ),
            (
                pod(profile("RuntimeDefault"), mine, "unconfined"),
                Some(Localhost("mine".to_owned())),
                true,
            ),
            (
                pod(profile("Unconfined"), null.clone(), "localhost/old"),
                Some(Localhost("old".to_owned())),
                true,
            ),
            (
                pod(null.clone(), null.clone(), "runtime/default"),
                Some(RuntimeDefault),
                true,
            ),
            (
                pod(null.clone(), profile("Unconfined"), ""),
                Some(Unconfined),
                false,
            ),
            (
                pod(null.clone(), null.clone(), "unconfined"),
                Some(Unconfined),
                false,
            ),
        ] {
            let container = &pod.spec.as_ref().expect("a spec").containers[0];
            assert_eq!(app_armor(&pod, container).expect("a profile"), expected);
            assert_eq!(needs_app_armor(&pod), needed);
        }
    }

    #[test]
    fn a_profile_without_a_name_is_rejected() {
        for pod in [
            pod(Value::Null, json!({"type": "Localhost"}), ""),
            pod(Value::Null, Value::Null, "localhost/"),
        ] {
            let container = &pod.spec.as_ref().expect("a spec").containers[0];
            assert!(app_armor(&pod, container).is_err());
        }
    }
}
