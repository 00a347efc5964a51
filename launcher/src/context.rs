//! Gives a container its cluster's entries of the kubeconfig, and takes them back.
//!
//! Only the CA, the certificate and its key come from the container. So it can't make kubectl run a program,
//! read a file, or connect to another address, and it can't change the entries of other clusters.

use anyhow::{Context as _, ensure};
use kubeconfig_edit::{Entry, Mapping, clusters, excerpt, is_of_another, is_selected, is_typed, named};

pub const DEFAULT_PROFILE: &str = "trireme";
/// The start of the URL of each cluster in a container.
const LOCAL: &str = "https://127.0.0.1:";

/// The kubeconfig context of a cluster.
pub struct Context {
    name: String,
    url: String,
}

/// Returns the name of a cluster's context.
pub fn name(profile: &str) -> String {
    match profile {
        DEFAULT_PROFILE => profile.to_owned(),
        _ => format!("{DEFAULT_PROFILE}-{profile}"),
    }
}

impl Context {
    pub fn new(profile: &str, api_port: u16) -> Self {
        Self {
            name: name(profile),
            url: format!("{LOCAL}{api_port}"),
        }
    }

    /// Returns the container's copy of a kubeconfig, which has no credentials of other clusters.
    /// The copy of an invalid file is invalid too, so only the commands that need it fail.
    pub fn extract(&self, own: &[u8]) -> String {
        let attempt = || {
            let own = yaml_edit::parse(&yaml::decode(own)?, &is_typed)?;
            let copy = excerpt(&own, &self.name, &self.url, self.is_local(&own));
            anyhow::Ok(yaml::to_string(&copy)?)
        };
        attempt().unwrap_or_else(|_| "invalid\n".to_owned())
    }

    /// Returns the text of the user's kubeconfig, with this context as the container has left it.
    pub fn merge(&self, own: &str, returned: &str) -> anyhow::Result<String> {
        let returned = yaml_edit::parse(returned, &is_typed).context("the container's copy is invalid")?;
        yaml_edit::edit(own, &is_typed, |own| self.take(&returned, own))
    }

    fn take(&self, returned: &Mapping, own: &mut Mapping) -> anyhow::Result<()> {
        let name = &self.name;
        if named(returned, name) == [None; 3] {
            ensure!(
                self.is_local(own),
                "its context `{name}` leads to another cluster, and stays"
            );
            kubeconfig_edit::remove(own, name);
            return Ok(());
        }
        if named(returned, name) != named(own, name) {
            let entry = Entry::read(returned, name).filter(|entry| entry.url == self.url);
            let entry = entry.with_context(|| {
                format!(
                    "the container's context `{name}` lacks a certificate for {}",
                    self.url
                )
            })?;
            if !self.is_local(own) || is_of_another(own, name, &self.url, Some(&entry.ca_pem)) {
                kubeconfig_edit::set_aside(own, name);
            }
            entry.write(own)?;
        }
        if is_selected(returned, name) && self.is_local(own) {
            kubeconfig_edit::select(own, name);
        }
        Ok(())
    }

    /// Whether the entries of this name can be the cluster's. Its port may have changed since they were written.
    fn is_local(&self, config: &Mapping) -> bool {
        clusters(config, &self.name).all(|cluster| {
            cluster["server"]
                .as_str()
                .is_some_and(|url| url.starts_with(LOCAL))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Context;
    use serde_json::{Value, json};

    const OWN: &str = "\
# Mine
clusters:
- {name: prod, cluster: {server: 'https://prod.invalid', certificate-authority-data: Y2E=}}  # Careful
users:
- {name: prod, user: {exec: {command: login}}}
contexts:
- {name: prod, context: {cluster: prod, user: prod}}
current-context: prod
";
    const RETURNED: &str = "\
clusters:
- {name: prod, cluster: {server: 'https://unwanted.invalid'}}
- name: trireme
  cluster: {server: 'https://127.0.0.1:1', certificate-authority-data: Y2E=, certificate-authority: /unwanted,
    proxy-url: 'http://unwanted.invalid'}
users:
- {name: unwanted, user: {token: t}}
- name: trireme
  user: {client-certificate-data: Y2VydA==, client-key-data: a2V5, exec: {command: unwanted},
    auth-provider: {name: unwanted}, tokenFile: /unwanted, client-key: /unwanted}
contexts:
- {name: trireme, context: {cluster: trireme, user: unwanted}}
current-context: trireme
preferences: {unwanted: a}
";

    fn merge(own: &str, returned: &str) -> anyhow::Result<String> {
        Context::new("trireme", 1).merge(own, returned)
    }

    fn parse(text: &str) -> Value {
        yaml::from_slice(text.as_bytes()).unwrap()
    }

    #[test]
    fn only_the_certificates_of_the_cluster_come_back_and_go_again() {
        let merged = merge(OWN, RETURNED).unwrap();
        assert!(!merged.contains("unwanted"), "{merged}");
        let config = parse(&merged);
        assert_eq!(
            config["users"][1]["user"],
            json!({"client-certificate-data": "Y2VydA==", "client-key-data": "a2V5"})
        );
        assert_eq!(config["current-context"], "trireme");
        let removed = merge(&merged, "current-context: unwanted").unwrap();
        assert_eq!(
            removed,
            OWN.replace("current-context: prod", "current-context: \"\"")
        );
    }

    #[test]
    fn the_container_gets_only_the_entries_of_its_cluster() {
        let extract = |own: &str| Context::new("trireme", 1).extract(own.as_bytes());
        let mut own = parse(&merge(OWN, RETURNED).unwrap());
        let further = json!({"name": "dev", "context": {"cluster": "trireme", "user": "trireme"}});
        own["contexts"].as_array_mut().unwrap().push(further);
        own["current-context"] = "prod".into();
        let copy = parse(&extract(&own.to_string()));
        for list in ["clusters", "users", "contexts"] {
            own[list].as_array_mut().unwrap().remove(0);
            assert_eq!(copy[list], own[list], "{list}");
        }
        assert_eq!(copy["current-context"], "prod");

        let foreign = extract(&OWN.replace(": prod", ": trireme"));
        assert!(foreign.contains("prod.invalid") && !foreign.contains("login"));
        assert_eq!(extract("users: ["), "invalid\n");
    }

    #[test]
    fn an_entry_with_another_address_or_without_its_data_is_refused() {
        for (good, bad) in [
            ("127.0.0.1:1", "127.0.0.1:2"),
            ("a2V5", "'?'"),
            ("client-key-data", "token"),
            ("users:", "["),
        ] {
            assert!(merge(OWN, &RETURNED.replace(good, bad)).is_err(), "{bad}");
        }
    }

    #[test]
    fn another_cluster_of_the_same_name_keeps_its_credentials() {
        let own = OWN.replace(": prod", ": trireme");
        assert!(merge(&own, "").is_err());
        let config = parse(&merge(&own, RETURNED).unwrap());
        assert_eq!(
            config["users"][0],
            json!({"name": "trireme.replaced-1", "user": {"exec": {"command": "login"}}})
        );
        assert_eq!(config["clusters"][1]["cluster"]["server"], "https://127.0.0.1:1");
    }
}
