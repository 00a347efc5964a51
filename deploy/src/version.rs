//! `trireme version`. The build script finds the commit.

use serde_json::json;
use trireme_host::output::print_json;
use trireme_local::cli::minikube::KUBERNETES;
use trireme_machines::cli::Output;

/// The release, followed by the time and the hash of the commit: `RELEASE+YYYYMMDDhhmmss.HASH`.
pub const VERSION: &str = env!("TRIREME_BUILD_VERSION");
const COMMIT: Option<&str> = option_env!("TRIREME_BUILD_COMMIT");

fn commit_time() -> Option<jiff::Timestamp> {
    jiff::Timestamp::from_second(option_env!("TRIREME_BUILD_COMMIT_TIME")?.parse().ok()?).ok()
}

pub fn print(output: Output) -> anyhow::Result<()> {
    match output {
        Output::Text => println!("trireme {VERSION}\nKubernetes {KUBERNETES}"),
        Output::Json => print_json(&json!({
            "version": VERSION,
            "release": env!("CARGO_PKG_VERSION"),
            "commit": COMMIT,
            "commit_time": commit_time().map(|time| time.as_second()),
            "kubernetes": KUBERNETES,
        }))?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{COMMIT, VERSION, commit_time};

    #[test]
    fn the_version_names_the_commit_and_its_time() {
        let suffix = COMMIT.zip(commit_time());
        let suffix = suffix.map(|(hash, time)| format!("+{}.{}", time.strftime("%Y%m%d%H%M%S"), &hash[..8]));
        assert_eq!(
            VERSION.strip_prefix(env!("CARGO_PKG_VERSION")),
            Some(&*suffix.unwrap_or_default())
        );
    }
}
