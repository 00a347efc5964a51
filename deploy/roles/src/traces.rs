//! Configures trace export from upstream's `--tracing-config-file` flag, or else from OpenTelemetry's
//! environment variables.

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use std::path::Path;
use trireme_host::files;
use trireme_telemetry::traces::TraceExport;

const MILLION: u32 = 1_000_000;
const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];

/// Upstream's `TracingConfiguration`, from `k8s.io/component-base/tracing/api/v1`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TracingConfiguration {
    api_version: String,
    kind: String,
    #[serde(default = "collector")]
    endpoint: String,
    #[serde(default)]
    sampling_rate_per_million: u32,
}

fn collector() -> String {
    "localhost:4317".to_owned()
}

/// Returns the trace export settings, or `None` if tracing is off.
/// `service` is the component's name in traces.
///
/// # Errors
/// Fails if the file or an environment variable is invalid.
pub fn export(service: &str, file: Option<&Path>) -> anyhow::Result<Option<TraceExport>> {
    match file {
        Some(file) => read(service, &files::read(file)?)
            .map(Some)
            .with_context(|| format!("in {}", file.display())),
        None => Ok(TraceExport::from_environment(service)?),
    }
}

fn read(service: &str, text: &str) -> anyhow::Result<TraceExport> {
    let configuration: TracingConfiguration = yaml::from_slice_strict(text.as_bytes())?;
    let version = configuration.api_version.strip_prefix("apiserver.config.k8s.io/");
    ensure!(
        configuration.kind == "TracingConfiguration" && version.is_some_and(|it| VERSIONS.contains(&it)),
        "expected a TracingConfiguration of apiserver.config.k8s.io/v1"
    );
    ensure!(
        configuration.sampling_rate_per_million <= MILLION,
        "samplingRatePerMillion must be at most {MILLION}"
    );
    Ok(TraceExport {
        endpoint: format!("http://{}", configuration.endpoint),
        service: service.to_owned(),
        instance: None,
        samples_per_million: Some(configuration.sampling_rate_per_million),
    })
}

#[cfg(test)]
mod tests {
    use super::read;

    #[test]
    fn upstreams_configuration_file_is_read() {
        let kind = "apiVersion: apiserver.config.k8s.io/v1beta1\nkind: TracingConfiguration\n";
        let export = read("apiserver", kind).expect("valid");
        assert_eq!(export.endpoint, "http://localhost:4317");
        assert_eq!(export.samples_per_million, Some(0));
        let text = format!("{kind}endpoint: collector:4317\nsamplingRatePerMillion: 100\n");
        let export = read("apiserver", &text).expect("valid");
        assert_eq!(export.endpoint, "http://collector:4317");
        assert_eq!(export.samples_per_million, Some(100));
        for bad in [
            "kind: TracingConfiguration\n",
            &format!("{kind}samplingRate: 1\n"),
        ] {
            assert!(read("apiserver", bad).is_err(), "{bad}");
        }
        assert!(read("apiserver", &format!("{kind}samplingRatePerMillion: 1000001\n")).is_err());
    }

    #[test]
    fn the_file_is_read_by_upstreams_rules() {
        let text = "\u{feff}apiVersion: apiserver.config.k8s.io/v1\nkind: TracingConfiguration\n\
                    samplingRatePerMillion: 1e+06\n---\n";
        assert_eq!(
            read("apiserver", text).expect("valid").samples_per_million,
            Some(1_000_000)
        );
    }
}
