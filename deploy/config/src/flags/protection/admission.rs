//! Reads the `AdmissionConfiguration` of `--admission-control-config-file`.
//! Follows `apiserver/pkg/admission/config.go` of Kubernetes 1.36.

use anyhow::{Context as _, bail, ensure};
use apiserver_server::PodSecurityConfig;
use serde::Deserialize;
use serde_json::Value;
use std::path::{Path, PathBuf};
use trireme_host::files::read;

const HARDENED: &str = include_str!("admission.yaml");
const VERSIONS: [&str; 2] = ["apiserver.config.k8s.io/v1", "apiserver.k8s.io/v1alpha1"];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    api_version: String,
    kind: String,
    plugins: Option<Vec<Entry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    path: Option<PathBuf>,
    configuration: Option<Value>,
}

/// Returns the configuration of PodSecurity: that in `file` if it has one, and else the default.
pub(super) fn pod_security(file: Option<&Path>, hardened: bool) -> anyhow::Result<PodSecurityConfig> {
    if let Some(file) = file {
        let found = parse(&read(file)?, file.parent().unwrap_or(file));
        let found =
            found.with_context(|| format!("failed to use the admission configuration {}", file.display()))?;
        if let Some(config) = found {
            return Ok(config);
        }
    }
    match hardened {
        true => Ok(parse(HARDENED, Path::new("/"))?.unwrap_or_default()),
        false => Ok(PodSecurityConfig::default()),
    }
}

/// Parses a document whose relative paths begin at `directory`.
fn parse(text: &str, directory: &Path) -> anyhow::Result<Option<PodSecurityConfig>> {
    let document: Document = yaml::from_slice_strict(text.as_bytes())?;
    ensure!(
        document.kind == "AdmissionConfiguration" && VERSIONS.contains(&document.api_version.as_str()),
        "expected the kind AdmissionConfiguration of {}",
        VERSIONS[0]
    );
    let mut found = None;
    for entry in document.plugins.unwrap_or_default() {
        ensure!(
            entry.name == "PodSecurity",
            "the plugin {} can't be configured; only PodSecurity can",
            entry.name
        );
        ensure!(found.is_none(), "the plugin PodSecurity is listed twice");
        let configuration = match (entry.configuration, entry.path) {
            (Some(configuration), _) => configuration,
            (None, Some(path)) => {
                let path = directory.join(path);
                yaml::from_slice_strict(read(&path)?.as_bytes())
                    .with_context(|| path.display().to_string())?
            }
            (None, None) => bail!("the plugin PodSecurity needs `configuration` or `path`"),
        };
        found = Some(PodSecurityConfig::read(&configuration.into()).context("PodSecurity")?);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::{HARDENED, PodSecurityConfig, pod_security};

    #[test]
    fn a_file_takes_precedence_over_the_hardened_default_and_may_name_another() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("admission.yaml");
        let with = |plugins: &str| {
            let text = format!(
                "{{apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration, plugins: [{plugins}]}}"
            );
            std::fs::write(&file, text).expect("written");
            pod_security(Some(&file), true).map_err(|error| format!("{error:#}"))
        };
        let open = "{apiVersion: pod-security.admission.config.k8s.io/v1, kind: PodSecurityConfiguration}";
        std::fs::write(directory.path().join("pods.yaml"), open).expect("written");
        assert_eq!(
            with("{name: PodSecurity, path: pods.yaml}"),
            Ok(PodSecurityConfig::default())
        );
        assert_ne!(with("").expect("good"), PodSecurityConfig::default());
        for (plugins, words) in [
            (
                "{name: EventRateLimit, path: pods.yaml}",
                "EventRateLimit can't be configured",
            ),
            ("{name: PodSecurity, path: absent.yaml}", "absent.yaml"),
            ("{name: PodSecurity, config: {}}", "config"),
        ] {
            let error = with(plugins).expect_err(plugins);
            assert!(error.contains(words), "{error}");
        }
        std::fs::write(&file, HARDENED).expect("written");
        assert_eq!(
            pod_security(Some(&file), false).expect("good"),
            pod_security(None, true).expect("good")
        );
    }
}
