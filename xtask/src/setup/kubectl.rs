//! Provides a kubectl that is recent enough. Debian 12 has 1.20 and Ubuntu has none.

use crate::privilege::Privilege;
use crate::{shell, tools};
use anyhow::Context as _;
use std::path::Path;
use std::process::Command;

/// The oldest minor version that knows the commands of the manual and the tests.
const OLDEST: u32 = 32;
const INSTALLED: &str = "/usr/local/bin/kubectl";

/// No file is replaced. If the user has chosen an old kubectl, only the tests get the new one.
pub fn ensure() -> anyhow::Result<()> {
    let is_on_path = || shell::find("kubectl").is_some_and(|kubectl| is_recent(&kubectl));
    if is_on_path() {
        return Ok(());
    }
    let own = tools::KUBECTL.path().with_context(|| {
        format!("install kubectl 1.{OLDEST} or later: https://kubernetes.io/docs/tasks/tools/")
    })?;
    let has_no_own = shell::find("kubectl").is_none()
        || super::status("kubernetes-client").as_deref() == Some("installed");
    if has_no_own && Path::new(INSTALLED).symlink_metadata().is_err() {
        Privilege::find()?.install(&own, INSTALLED)?;
    }
    if is_on_path() {
        return Ok(());
    }
    eprintln!(
        "warning: your PATH doesn't lead to kubectl 1.{OLDEST} or later; use {}, as the tests do",
        own.display()
    );
    Ok(())
}

fn is_recent(kubectl: &Path) -> bool {
    // Google's kubectl asks the context's server even with `--client`. This context has none.
    let arguments = ["version", "--client", "--context=trireme:none"];
    shell::quiet_output(Command::new(kubectl).args(arguments)).is_ok_and(|text| names_recent_version(&text))
}

fn names_recent_version(text: &str) -> bool {
    let minor = || text.split_once("v1.")?.1.split('.').next()?.parse::<u32>().ok();
    minor().is_some_and(|minor| minor >= OLDEST)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_kubectl_of_debian_12_is_too_old() {
        for (text, is_recent) in [
            (
                r#"Client Version: version.Info{Major:"1", Minor:"20", GitVersion:"v1.20.2"}"#,
                false,
            ),
            ("Client Version: v1.31.9\nKustomize Version: v5.4.2", false),
            (
                "Client Version: v1.32.4-dispatcher\nKustomize Version: v5.5.0",
                true,
            ),
            ("", false),
        ] {
            assert_eq!(super::names_recent_version(text), is_recent, "{text}");
        }
    }
}
