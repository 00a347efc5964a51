//! The bill of materials, in the CycloneDX format: every crate that is compiled into the binary, with
//! version, licence and checksum. Crates for tests and build scripts aren't part of it.
//!
//! cargo-cyclonedx 0.5 puts the checkout's absolute path into its bills and writes one into the source
//! directory of every workspace member, and undoing both would take about as much code as it replaces.

use crate::platform::Platform;
use crate::shell;
use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const PROGRAM: &str = "trireme";

/// # Errors
/// When cargo fails.
pub fn generate(root: &Path, version: &str, platform: Platform) -> anyhow::Result<Value> {
    let lock = std::fs::read_to_string(root.join("Cargo.lock")).context("reading Cargo.lock")?;
    Ok(bill(&libraries(root, platform)?, &checksums(&lock), version))
}

/// Returns the third-party packages that the program depends on, as `cargo metadata` describes them.
///
/// # Errors
/// When cargo fails.
pub fn libraries(root: &Path, platform: Platform) -> anyhow::Result<Vec<Value>> {
    let target = platform.target();
    let cargo = |line: String| shell::output(shell::cargo(root).args(line.split(' ')));
    let metadata = cargo(format!(
        "metadata --locked --format-version 1 --filter-platform {target}"
    ))?;
    // The graph in the metadata has the features of the whole workspace and of its tests.
    let tree = cargo(format!(
        "tree --locked -p {PROGRAM} --edges normal --prefix none --target {target}"
    ))?;
    select(&serde_json::from_str(&metadata)?, &tree)
}

/// Returns the third-party packages that the output of `cargo tree` names.
fn select(metadata: &Value, tree: &str) -> anyhow::Result<Vec<Value>> {
    let inside: BTreeSet<_> = tree
        .lines()
        .filter_map(|line| {
            let (name, rest) = line.split_once(" v")?;
            Some((name, rest.split(' ').next()?))
        })
        .collect();
    ensure!(
        inside.iter().any(|(name, _)| *name == PROGRAM),
        "cargo's tree lacks {PROGRAM}"
    );
    let is_library = |package: &&Value| {
        let id = package["name"].as_str().zip(package["version"].as_str());
        // The `source` of our own crates is null.
        !package["source"].is_null() && id.is_some_and(|id| inside.contains(&id))
    };
    let packages = metadata["packages"].as_array().context("cargo lists packages")?;
    Ok(packages.iter().filter(is_library).cloned().collect())
}

fn bill(libraries: &[Value], checksums: &BTreeMap<(String, String), String>, version: &str) -> Value {
    let mut components = BTreeMap::new();
    for package in libraries {
        let text = |field: &str| package[field].as_str().unwrap_or_default().to_owned();
        let name = text("name");
        let version = text("version");
        let address = format!("pkg:cargo/{name}@{version}");
        let mut component = json!({
            "type": "library", "bom-ref": address, "purl": address, "name": name, "version": version,
            "licenses": [{"expression": text("license").replace('/', " OR ")}],
        });
        if let Some(sum) = checksums.get(&(name.clone(), version.clone())) {
            component["hashes"] = json!([{"alg": "SHA-256", "content": sum}]);
        }
        components.insert((name, version), component);
    }
    json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": {
            "type": "application", "name": PROGRAM, "version": version, "licenses": [{"expression": "Apache-2.0"}],
        }},
        "components": components.into_values().collect::<Vec<_>>(),
    })
}

/// Checksums in a Cargo.lock, by name and version.
fn checksums(lock: &str) -> BTreeMap<(String, String), String> {
    let entry = |block: &str| {
        let value = |key: &str| {
            let mut lines = block.lines();
            let rest = lines.find_map(|line| line.strip_prefix(key)?.strip_prefix(" = "))?;
            Some(rest.trim_matches('"').to_owned())
        };
        Some(((value("name")?, value("version")?), value("checksum")?))
    };
    lock.split("[[package]]").filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::{bill, checksums, select};
    use serde_json::json;

    #[test]
    fn what_is_compiled_in_is_listed_and_what_tests_need_is_not() {
        let package = |name: &str, version: &str, source: Option<&str>| json!({"name": name, "version": version, "license": "MIT/Apache-2.0", "source": source});
        let registry = Some("registry");
        let metadata = json!({"packages": [
            package("trireme", "1.0.0", None), package("core", "1.0.0", None),
            package("tokio", "1.0.0", registry), package("tokio", "0.2.0", registry),
            package("tempfile", "1.0.0", registry), package("cc", "1.0.0", registry),
        ]});
        let tree = "trireme v1.0.0 (/src/deploy)\ncore v1.0.0 (/src/core)\ntokio v1.0.0\ntokio v1.0.0 (*)\n";
        assert!(select(&metadata, "").is_err());
        let lock = "[[package]]\nname = \"tokio\"\nversion = \"1.0.0\"\nsource = \"x\"\nchecksum = \"abc\"\n\n\
                    [[package]]\nname = \"core\"\nversion = \"1.0.0\"\n";
        let bill = bill(
            &select(&metadata, tree).expect("the libraries"),
            &checksums(lock),
            "0.1.0",
        );
        assert_eq!(
            bill["components"],
            json!([{
                "type": "library", "bom-ref": "pkg:cargo/tokio@1.0.0", "purl": "pkg:cargo/tokio@1.0.0", "name": "tokio",
                "version": "1.0.0", "licenses": [{"expression": "MIT OR Apache-2.0"}],
                "hashes": [{"alg": "SHA-256", "content": "abc"}],
            }])
        );
    }
}
