//! Regression tests for vulnerabilities of etcd. `docs/advisories.md` says which test is for which.

use super::{Command, Member, etcdctl, free_port, issue, member, secure, succeed, url, wait};

#[test]
fn a_listener_for_grpc_alone_refuses_weak_ciphers_and_revoked_certificates() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path();
    let write = |name, text: &str| std::fs::write(dir.join(name), text).expect("written");
    write("ca.key", issue(dir).key_pem());
    write("index", "");
    write("number", "01\n");
    write(
        "ca.cnf",
        "[ca]\ndefault_ca = ca\ndatabase = index\ncrlnumber = number\ncertificate = ca.crt\n\
        private_key = ca.key\ndefault_md = sha256\ndefault_crl_days = 1\n",
    );
    let openssl = |arguments: &str| {
        succeed(
            Command::new("openssl")
                .current_dir(dir)
                .args(arguments.split(' ')),
        )
    };
    let publish = || {
        openssl("ca -config ca.cnf -gencrl -out list.pem");
        openssl("crl -in list.pem -outform DER -out list.crl");
    };
    publish();
    let client = url("https", free_port());
    let peer = url("http", free_port());
    let mut command = member(dir, "m1", &client, &peer, &format!("m1={peer}"));
    command
        .current_dir(dir)
        .args(["--listen-client-http-urls", &url("https", free_port())]);
    command.args([
        "--cert-file=server.crt",
        "--key-file=server.key",
        "--trusted-ca-file=ca.crt",
        "--client-cert-auth",
        "--client-crl-file=list.crl",
    ]);
    let member = Member::start(command);
    assert!(wait(|| member.says("ready to serve client requests")));
    succeed(secure(dir, &client).args(["get", "key"]));

    for (ciphers, is_accepted) in [
        ("ECDHE+AESGCM", true),
        ("ALL:!AESGCM:!CHACHA20:@SECLEVEL=0", false),
    ] {
        let mut connect = Command::new("openssl");
        connect
            .current_dir(dir)
            .args("s_client -tls1_2 -cert client.crt -key client.key -cipher".split(' '));
        let output = connect
            .args([ciphers, "-connect", client.trim_start_matches("https://")])
            .output()
            .expect("openssl");
        assert_eq!(
            String::from_utf8_lossy(&output.stdout).contains("BEGIN CERTIFICATE"),
            is_accepted,
            "{output:?}"
        );
    }

    openssl("ca -config ca.cnf -revoke client.crt");
    publish();
    let output = secure(dir, &client)
        .args(["--dial-timeout=2s", "--command-timeout=2s", "get", "key"])
        .output();
    assert!(!output.expect("etcdctl").status.success());
}

#[test]
fn a_password_reaches_neither_the_disk_nor_the_log() {
    let password = "Zq7wXk2vRb9n";
    let value = "Lm4tYc8pHd3s";
    let dir = tempfile::tempdir().expect("a directory");
    let client = url("http", free_port());
    let peer = url("http", free_port());
    let mut command = member(dir.path(), "m1", &client, &peer, &format!("m1={peer}"));
    command.args(["--log-level=debug", "--bcrypt-cost=4"]);
    let member = Member::start(command);
    assert!(wait(|| member.says("ready to serve client requests")));
    let root = format!("root:{password}");
    succeed(etcdctl(&client).args(["user", "add", &root]));
    succeed(etcdctl(&client).args(["auth", "enable"]));
    succeed(etcdctl(&client).args(["--user", &root, "put", "key", value]));
    let is_stored = |text| {
        Command::new("grep")
            .args(["-rqaF", text])
            .arg(dir.path())
            .status()
            .expect("grep")
            .success()
    };
    assert_eq!((is_stored(value), is_stored(password)), (true, false));
    assert!(!member.says(password));
}
