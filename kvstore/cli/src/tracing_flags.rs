//! `--enable-distributed-tracing` and related flags (etcd `server/embed/config_tracing.go`).

use crate::settings::Settings;
use trireme_telemetry::traces::{TraceError, TraceExport};

const MILLION: u32 = 1_000_000;

/// The settings for exporting traces, from the flags or else from the environment.
pub fn from_settings(settings: &Settings) -> Result<Option<TraceExport>, TraceError> {
    let service = settings.text("distributed-tracing-service-name");
    if !settings.bool("enable-distributed-tracing") {
        return TraceExport::from_environment(&service);
    }
    let rate = settings.int("distributed-tracing-sampling-rate");
    Ok(Some(TraceExport {
        endpoint: format!("http://{}", settings.text("distributed-tracing-address")),
        service,
        instance: Some(settings.text("distributed-tracing-instance-id")).filter(|id| !id.is_empty()),
        samples_per_million: Some(u32::try_from(rate).unwrap_or(0).min(MILLION)),
    }))
}

#[cfg(test)]
mod tests {
    use super::from_settings;
    use crate::command_line::parse;
    use crate::settings::Settings;

    #[test]
    fn old_and_new_names_of_the_flags_enable_the_export() {
        for prefix in ["", "experimental-"] {
            let arguments = [
                format!("--{prefix}enable-distributed-tracing"),
                format!("--{prefix}distributed-tracing-address=collector:4317"),
                format!("--{prefix}distributed-tracing-sampling-rate=2000"),
            ];
            let mut settings = Settings::default();
            parse(&arguments, &mut settings).expect("valid");
            let export = from_settings(&settings).expect("valid").expect("enabled");
            assert_eq!(export.endpoint, "http://collector:4317");
            assert_eq!(export.service, "etcd");
            assert_eq!(export.samples_per_million, Some(2000));
        }
    }
}
