use super::{ConfigurationError, CredentialProviders};
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;

const VERSION: &str = "credentialprovider.kubelet.k8s.io/v1";

fn with(mut object: Value, fields: &Value) -> Value {
    object
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    object
}

/// Loads a provider that appends its requests to a file.
/// The arguments replace fields of its entry and its response.
fn load(dir: &TempDir, entry: &Value, response: &Value) -> Result<CredentialProviders, ConfigurationError> {
    let auth = json!({"*.r.test": {"username": "u", "password": "p"}, "other.test": {"password": "other"}});
    let valid = json!({"apiVersion": VERSION, "kind": "CredentialProviderResponse", "cacheKeyType": "Image", "auth": auth});
    let valid = json!({"name": "sh", "apiVersion": VERSION, "matchImages": ["*.r.test"], "defaultCacheDuration": "12h",
        "args": ["-c", r#"cat >> "$0"; echo "$RESPONSE""#, dir.path().join("requests")],
        "env": [{"name": "RESPONSE", "value": with(valid, response).to_string()}]});
    let document = json!({"apiVersion": "kubelet.config.k8s.io/v1", "kind": "CredentialProviderConfig", "providers": [with(valid, entry)]});
    fs::write(dir.path().join("a.json"), document.to_string()).unwrap();
    CredentialProviders::load(dir.path(), "/bin".as_ref())
}

#[tokio::test]
async fn a_response_is_reused_as_it_says_and_an_invalid_one_gives_nothing() {
    for (response, runs, expected) in [
        (json!({}), 3, "pppp"),
        (json!({"cacheKeyType": "Registry"}), 2, "pppp"),
        (json!({"cacheKeyType": "Global"}), 1, "pppp"),
        (
            json!({"cacheKeyType": "Global", "cacheDuration": "0s"}),
            4,
            "pppp",
        ),
        (json!({"cacheKeyType": null}), 4, ""),
        (json!({"apiVersion": "v1"}), 4, ""),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let providers = load(&dir, &json!({}), &response).unwrap();
        let images = [
            "a.r.test/x:1",
            "a.r.test/x:2",
            "a.r.test/y",
            "b.r.test/x",
            "other.test/x",
        ];
        let found = futures::future::join_all(images.map(|image| providers.lookup(image))).await;
        let passwords: String = found.concat().into_iter().map(|auth| auth.password).collect();
        let requests = fs::read_to_string(dir.path().join("requests")).unwrap();
        assert_eq!(
            (requests.lines().count(), &*passwords),
            (runs, expected),
            "{response}"
        );
        assert!(requests.contains(r#""image":"a.r.test/x""#), "{requests}");
    }
}

#[test]
fn a_provider_that_cannot_work_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let refusal = |entry| load(&dir, &entry, &json!({})).unwrap_err().to_string();
    for (entry, said) in [
        (json!({"name": "../bin/sh"}), "slash"),
        (json!({"name": "no-such-provider"}), "isn't installed"),
        (json!({"apiVersion": "v1"}), "apiVersion"),
        (json!({"matchImages": null}), "matchImages"),
        (json!({"defaultCacheDuration": "-1s"}), "defaultCacheDuration"),
        (json!({"tokenAttributes": {}}), "tokenAttributes"),
    ] {
        assert!(refusal(entry).contains(said), "{said}");
    }
    fs::rename(dir.path().join("a.json"), dir.path().join("b.yaml")).unwrap();
    assert!(refusal(json!({})).contains("another provider"));
}
