//! Reads from a running kube-apiserver through `kubectl`.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub struct Server {
    kubeconfig: PathBuf,
}

/// A built-in API group.
pub struct Group {
    pub name: String,
    /// The preferred version comes first.
    pub versions: Vec<String>,
}

impl Group {
    pub fn path(&self, version: &str) -> String {
        match self.name.as_str() {
            "" => format!("/api/{version}"),
            name => format!("/apis/{name}/{version}"),
        }
    }
}

impl Server {
    pub fn new(kubeconfig: &Path) -> Self {
        Self {
            kubeconfig: kubeconfig.to_owned(),
        }
    }

    pub fn get(&self, path: &str) -> anyhow::Result<Value> {
        let output = Command::new("kubectl")
            .arg("--kubeconfig")
            .arg(&self.kubeconfig)
            .args(["get", "--raw", path])
            .stderr(Stdio::inherit())
            .output()
            .context("failed to start kubectl")?;
        ensure!(output.status.success(), "failed to get {path}");
        serde_json::from_slice(&output.stdout).with_context(|| format!("failed to parse {path}"))
    }

    /// Returns the array in one field of a response.
    pub fn list(&self, path: &str, field: &str) -> anyhow::Result<Vec<Value>> {
        serde_json::from_value(self.get(path)?[field].take())
            .with_context(|| format!("{path} has no {field}"))
    }

    pub fn minor_version(&self) -> anyhow::Result<u32> {
        let version = self.get("/version")?;
        Ok(text(&version, "minor")?.trim_end_matches('+').parse()?)
    }

    /// Returns the groups in the order of discovery, without those of CRDs and extension servers.
    pub fn groups(&self) -> anyhow::Result<Vec<Group>> {
        let built_in = self.list(BUILT_IN_SERVICES, "items")?;
        let mut groups = vec![Group {
            name: String::new(),
            versions: vec!["v1".to_owned()],
        }];
        for group in self.list("/apis", "groups")? {
            let name = text(&group, "name")?;
            // The group of APIServices has no APIService.
            if name == "apiregistration.k8s.io"
                || built_in.iter().any(|service| service["spec"]["group"] == name)
            {
                let versions = group["versions"].as_array().into_iter().flatten();
                let versions = versions.map(|version| text(version, "version").map(str::to_owned));
                groups.push(Group {
                    name: name.to_owned(),
                    versions: versions.collect::<Result<_, _>>()?,
                });
            }
        }
        Ok(groups)
    }
}

/// Lists the APIServices that kube-apiserver registers for its own groups.
pub const BUILT_IN_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices?labelSelector=kube-aggregator.kubernetes.io/automanaged=onstart";

/// Returns a field that must be a string.
pub fn text<'a>(object: &'a Value, field: &str) -> anyhow::Result<&'a str> {
    object[field]
        .as_str()
        .with_context(|| format!("no {field} in {object}"))
}
