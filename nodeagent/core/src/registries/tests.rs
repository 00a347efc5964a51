use super::{Registries, RegistriesFile, toml_string};

const FILE: &str = r#"
mirrors:
  docker.io: {endpoint: ["https://mirror.test:5000/", "cache.test/v2/hub"]}
  plain.test: {endpoint: ["http://plain.test"]}
configs:
  mirror.test:5000:
    auth: {username: mirror, password: 0123}
    tls: {ca_file: /ca.pem, cert_file: /c.pem, key_file: /k.pem}
  docker.io:
    auth: {auth: aHViOnA=}
"#;

fn read(text: &str, flags: &[(&str, &str)]) -> Result<Registries, String> {
    let file: RegistriesFile = yaml::from_slice_strict(text.as_bytes()).map_err(|error| error.to_string())?;
    let flags = flags.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    Registries::new(file, &flags.collect()).map_err(|error| error.to_string())
}

#[test]
fn mirrors_are_asked_in_order_with_their_own_settings_and_then_the_registry() {
    let files = read(FILE, &[]).expect("valid").hosts_files();
    let expected = r#"server = "https://registry-1.docker.io"
capabilities = ["pull", "resolve"]

[host]

[host."https://mirror.test:5000"]
capabilities = ["pull", "resolve"]
ca = "/ca.pem"
client = [["/c.pem", "/k.pem"]]

[host."https://cache.test/v2/hub"]
capabilities = ["pull", "resolve"]
override_path = true
"#;
    assert_eq!(files["docker.io"], expected);
    assert!(!files["plain.test"].contains("https"), "{}", files["plain.test"]);
    assert!(files["mirror.test:5000"].contains("ca = "));
}

#[test]
fn credentials_go_only_to_their_own_host() {
    let registries = read(FILE, &[]).expect("valid");
    let of = |image| -> Vec<String> {
        let all = registries.credentials(image).into_iter();
        all.map(|a| format!("{}:{} {}", a.username, a.password, a.server))
            .collect()
    };
    let expected = [
        "mirror:0123 https://mirror.test:5000",
        "hub:p https://registry-1.docker.io",
    ];
    assert_eq!(of("nginx"), expected);
    assert!(of("quay.io/a").is_empty() && of("mirror.test/a").is_empty());
}

#[test]
fn a_mirror_from_a_flag_is_the_only_source_also_of_registries_with_tls_settings() {
    let text = "configs: {own.test: {tls: {insecure_skip_verify: true}}}";
    let files = read(text, &[("_default", "http://m.test")])
        .expect("valid")
        .hosts_files();
    assert!(files["_default"].starts_with("server = \"http://m.test\"\n"));
    assert_eq!(files["own.test"], files["_default"]);
    let files = read("mirrors: {'*': {endpoint: [m.test]}}", &[])
        .expect("valid")
        .hosts_files();
    assert!(
        !files["_default"].contains("server"),
        "the image's own host is last"
    );
}

#[test]
fn mistakes_are_named_without_passwords() {
    for (text, said) in [
        ("mirror: {}", "mirror"),
        ("mirrors: {a.io: {rewrite: {a: b}}}", "rewrite"),
        ("mirrors: {'../x': {}}", "mirrors.../x: expected a host"),
        ("mirrors: {a.io: {endpoint: ['ftp://b']}}", "expected a URL"),
        (
            "mirrors: {a.io: {endpoint: ['https://u:hush@b']}}",
            "under `configs`",
        ),
        ("configs: {'https://a.io': {}}", "without a scheme"),
        (
            "configs: {'*': {auth: {username: u, password: hush}}}",
            "need a host",
        ),
        ("configs: {a.io: {auth: {password: hush}}}", "needs a username"),
        ("configs: {a.io: {auth: {auth: hush}}}", "base64"),
        ("configs: {a.io: {auth: hush}}", "auth"),
        ("configs: {a.io: {tls: {ca_file: ca.pem}}}", "absolute"),
        ("configs: {a.io: {tls: {cert_file: /c}}}", "together"),
        (
            "proxy: {https_proxy: 'http://u:hush@p:x'}",
            "proxy: expected a URL",
        ),
    ] {
        let error = read(text, &[]).err().expect(text);
        assert!(error.contains(said) && !error.contains("hush"), "{error}");
    }
    assert!(!read("# nothing\n", &[]).expect("valid").configure_the_runtime());
    assert_eq!(toml_string("a\"\\\n"), r#""a\"\\\n""#);
}

#[test]
fn empty_strings_are_absent_values() {
    let text = "configs: {r.test: {tls: {ca_file: '', cert_file: '', key_file: ''}, auth: {username: '', password: ''}}}\n\
                proxy: {http_proxy: '', https_proxy: ''}";
    assert!(read(text, &[]).unwrap() == read("configs: {r.test: {tls: {}}}", &[]).unwrap());
}
