//! `ETCD_*` variables, which set what no flag has set (etcd `pkg/flags/flag.go`).

use crate::catalogue;
use crate::options::ConfigError;
use crate::settings::{Settings, Source};
use std::collections::BTreeMap;

/// Reads the variables that correspond to flags.
pub fn apply(variables: &BTreeMap<String, String>, settings: &mut Settings) -> Result<(), ConfigError> {
    let mut used = Vec::new();
    for flag in catalogue::all() {
        let variable = flag.variable();
        let Some(value) = variables.get(&variable).filter(|value| !value.is_empty()) else {
            continue;
        };
        used.push(variable.clone());
        if variable == "ETCD_VERSION" {
            // Container images set this variable for their own purposes.
            settings.remark(format!("environment variable {variable}={value} is ignored"));
            continue;
        }
        // etcd refuses to start if both a flag and its variable are set. Here, the flag takes precedence.
        if settings.is_set(flag.name) {
            settings.remark(format!(
                "environment variable {variable}={value} is shadowed by the command-line flag --{}",
                flag.name
            ));
            continue;
        }
        settings
            .set(flag, value, Source::Environment)
            .map_err(|reason| ConfigError(format!("invalid value {value:?} for {variable}: {reason}")))?;
        settings.remark(format!(
            "recognized and used environment variable {variable}={value}"
        ));
    }
    for (variable, value) in variables {
        if variable.starts_with("ETCD_") && !used.contains(variable) && !value.is_empty() {
            settings.remark(format!("unrecognized environment variable {variable}={value}"));
        }
    }
    Ok(())
}
