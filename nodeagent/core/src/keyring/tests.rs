use super::{CredentialsError, DockerFormat, Keyring, registry_of};
use serde_json::json;

/// The keys whose credentials are tried for the image. Each key is in a file of its own.
fn tried<'a>(keys: &[&'a str], image: &str) -> Vec<&'a str> {
    let mut keyring = Keyring::default();
    for key in keys {
        let file = json!({"auths": {*key: {"username": "u"}}}).to_string();
        let added = keyring.add(file.as_bytes(), DockerFormat::ConfigJson, key);
        added.expect("a valid file");
    }
    keyring.lookup(image).iter().map(|(_, key)| *key).collect()
}

/// The first rows are the examples of "Interpretation of config.json" on kubernetes.io.
#[test]
fn keys_match_by_the_parts_of_the_host_the_port_and_the_start_of_the_path() {
    for (key, image, expected) in [
        ("*.kubernetes.io", "abc.kubernetes.io/a", true),
        ("*.kubernetes.io", "kubernetes.io/a", false),
        ("*.*.kubernetes.io", "abc.def.kubernetes.io/a", true),
        ("*.*.kubernetes.io", "abc.kubernetes.io/a", false),
        ("prefix.*.io", "prefix.kubernetes.io/a", true),
        ("*-good.kubernetes.io", "prefix-good.kubernetes.io/a", true),
        ("my-registry.io/images", "my-registry.io/images/my-image", true),
        ("my-registry.io/images", "my-registry.io/other", false),
        ("a*b*c.io", "axbxc.io/a", true),
        ("a*b*c.io", "axc.io/a", false),
        ("ab*ba.io", "aba.io/a", false),
        ("*.io", "a.io:5000/a", false),
        ("*.io:5000", "a.io:5000/a:1", true),
        ("a.io:5000", "a.io/a:5000", false),
        ("[::1]:5000", "[::1]:5000/a", true),
        ("http://a.io/v2/team", "a.io/team/a@sha256:00", true),
        ("https://a.io/v1/", "a.io/a", true),
        ("a.io/v2team", "a.io/team", false),
        ("a.io/a:1", "a.io/a:1", false),
        ("docker.io/library", "nginx:1", true),
        ("https://index.docker.io/v1/", "nginx", true),
        ("https://index.docker.io/v1/", "index.docker.io/team/a", true),
        ("https://index.docker.io/v1/", "quay.io/team/a", false),
        ("https://index.docker.io/v1/", "localhost/a", false),
    ] {
        assert_eq!(!tried(&[key], image).is_empty(), expected, "{key} for {image}");
    }
    assert_eq!(registry_of("library/nginx"), "docker.io");
    assert_eq!(registry_of("host:5000/nginx"), "host:5000");
}

#[test]
fn the_most_specific_key_comes_first_whatever_file_has_it() {
    let keys = ["*.io", "a.io", "https://a.io", "a.io/team", "b.io"];
    let expected = ["a.io/team", "a.io", "https://a.io", "*.io"];
    assert_eq!(tried(&keys, "a.io/team/x"), expected);
    assert_eq!(tried(&["index.docker.io", "docker.io"], "nginx"), ["docker.io"]);
}

#[test]
fn auth_takes_precedence_and_errors_quote_no_password() {
    let read = |file: &str| {
        let mut keyring = Keyring::default();
        keyring.add(file.as_bytes(), DockerFormat::Legacy, &())?;
        let (auth, ()) = keyring.lookup("a.io/x")[0];
        Ok::<_, CredentialsError>(format!("{} {}", auth.username, auth.password))
    };
    for auth in ["dTpwOnE=", "dTpwOnE", "dTpw\\nOnE=\\n"] {
        let file = format!(r#"{{"a.io": {{"username": "other", "email": null, "auth": "{auth}"}}}}"#);
        assert_eq!(read(&file).as_deref(), Ok("u p:q"));
    }
    assert_eq!(read(r#"{"a.io": {"auth": "dXA="}}"#), Err(CredentialsError::Auth));
    let error = read(r#"{"a.io": "hush"}"#).expect_err("no entry");
    assert!(!error.to_string().contains("hush"), "{error}");
}
