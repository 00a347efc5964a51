//! `trireme version`. The build script finds the commit.

use serde_json::json;
use trireme_host::output::print_json;
use trireme_local::cli::minikube::KUBERNETES;
use trireme_machines::cli::{LOCAL_CLUSTER, Output};

/// The release, followed by the time and the hash of the commit: `RELEASE+YYYYMMDDhhmmss.HASH`.
pub const VERSION: &str = env!("TRIREME_BUILD_VERSION");
const COMMIT: Option<&str> = option_env!("TRIREME_BUILD_COMMIT");
/// Whether this is the build of `./x up` and of tests, most of which isn't optimised.
const IS_QUICK: bool = option_env!("TRIREME_BUILD_QUICK").is_some();
const QUICK: &str = "a quick build, which is several times slower than a package or `./x up --release`";

/// Warns of a quick build on a real machine. The machines of a local cluster have one as a rule.
pub fn warn_of_quick_build() {
    if IS_QUICK && std::env::var_os(LOCAL_CLUSTER).is_none() {
        eprintln!("warning: this is {QUICK}");
    }
}

fn commit_time() -> Option<jiff::Timestamp> {
    jiff::Timestamp::from_second(option_env!("TRIREME_BUILD_COMMIT_TIME")?.parse().ok()?).ok()
}

pub fn print(output: Output) -> anyhow::Result<()> {
    match output {
        Output::Text => {
            println!("trireme {VERSION}\nKubernetes {KUBERNETES}");
            if IS_QUICK {
                println!("This is {QUICK}.");
            }
        }
        Output::Json => print_json(&json!({
            "version": VERSION,
            "release": env!("CARGO_PKG_VERSION"),
            "commit": COMMIT,
            "commit_time": commit_time().map(|time| time.as_second()),
            "build": if IS_QUICK { "quick" } else { "optimised" },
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
