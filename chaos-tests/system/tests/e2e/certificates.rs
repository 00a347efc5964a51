//! Certificates that users and nodes get with `openssl` and `kubectl`, and who may read a cluster's files.

use crate::world::{World, succeed, text, wait};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

const KUBELET_CLIENT: &str = "kube-apiserver-client-kubelet";
const JOINER: [&str; 2] = [
    "--as=system:bootstrap:abcdef",
    "--as-group=system:bootstrappers:kubeadm:default-node-token",
];

/// The cluster must have the topology `single` and one worker. Afterwards, no node can join it.
pub fn certificates_and_files_reach_only_those_who_may_have_them(world: &World) {
    let directory = tempfile::tempdir().expect("a folder");
    let scene = Scene::new(world, directory.path());
    scene.both_nodes_have_serving_certificates();
    // The refusal is reported only after a grace period, in which the other checks run.
    scene.a_worker_requests_a_certificate_of_the_api_server();
    scene.a_user_keeps_all_groups();
    scene.certificates_without_extensions_are_accepted();
    scene.revocations_are_listed_on_the_server();
    scene.nodes_can_be_approved_by_hand();
    scene.files_are_private_and_logs_have_no_tokens();
    scene.the_worker_is_refused();
}

/// The cluster must have no topology.
pub fn a_user_of_a_local_cluster_is_revoked(world: &World) {
    let directory = tempfile::tempdir().expect("a folder");
    let pki = format!("/var/lib/trireme/{}/pki", world.profile);
    for line in [
        "req -new -newkey rsa:2048 -nodes -keyout key -subj /CN=mira -out csr".to_owned(),
        format!("x509 -req -in csr -CA {pki}/ca.crt -CAkey {pki}/ca.key -set_serial 7 -out crt"),
    ] {
        let mut openssl = Command::new("openssl");
        openssl.args(line.split(' ')).current_dir(&directory);
        succeed(openssl);
    }
    let server = world.kubectl(&["config", "view", "--minify", "-o=jsonpath={..server}"]);
    let response = || {
        let line = format!(
            "--kubeconfig /dev/null --server {server} --certificate-authority {pki}/ca.crt \
             --client-certificate crt --client-key key get --raw /api"
        );
        let mut kubectl = world.kubectl_command(&line.split(' ').collect::<Vec<_>>());
        let output = kubectl.current_dir(&directory).output().expect("kubectl");
        text(&output.stdout) + &text(&output.stderr)
    };
    assert!(response().contains("APIVersions"), "{}", response());
    world.trireme(&["keys", "revoke", "--user", "mira"]);
    assert!(wait(|| response().contains("revoked")), "{}", response());
    assert!(world.trireme(&["keys", "revoked"]).contains("mira"));
    world.trireme(&["keys", "unrevoke", "--user", "mira"]);
    assert!(wait(|| response().contains("APIVersions")), "{}", response());
}

struct Scene<'a> {
    world: &'a World,
    /// Where `openssl` works.
    directory: &'a Path,
    server: String,
    worker: String,
    /// The server's address and root directory.
    address: String,
    root: PathBuf,
}

impl<'a> Scene<'a> {
    fn new(world: &'a World, directory: &'a Path) -> Self {
        let node = |selector: &str, field: &str| {
            let output = format!("-o=jsonpath={{.items[*].{field}}}");
            world.kubectl_until(&["get", "nodes", "-l", selector, &output], |found| {
                !found.is_empty()
            })
        };
        let label = "node-restriction.kubernetes.io/api-server";
        let server = node(label, "metadata.name");
        let scene = Self {
            world,
            directory,
            worker: node(&format!("!{label}"), "metadata.name"),
            address: node(label, "status.addresses[0].address"),
            root: format!("/var/lib/trireme/{}/nodes/{server}/root", world.profile).into(),
            server,
        };
        std::os::unix::fs::symlink(scene.root.join("etc/trireme"), directory.join("pki")).expect("a link");
        scene.run("openssl genrsa -out key 2048");
        scene
    }

    fn run(&self, line: &str) -> String {
        let mut words = line.split_whitespace();
        let mut command = Command::new(words.next().expect("a program"));
        command
            .args(words)
            .current_dir(self.directory)
            .env("HOME", self.directory)
            .env("no_proxy", "*");
        command.env_remove("KUBECONFIG");
        succeed(command)
    }

    /// `subject` may be followed by further arguments of `openssl req`.
    fn request(&self, name: &str, signer: &str, subject: &str, user: &[&str]) {
        let pem = self.run(&format!("openssl req -new -key key -subj {subject}"));
        let purpose = if signer == "kubelet-serving" {
            "server auth"
        } else {
            "client auth"
        };
        let request = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
            "metadata": {"name": name}, "spec": {"request": STANDARD.encode(pem),
                "signerName": format!("kubernetes.io/{signer}"), "usages": ["digital signature", purpose]}});
        self.world
            .apply(&request.to_string(), &[user, &["--validate=false"]].concat());
    }

    fn issued(&self, name: &str) -> Vec<u8> {
        let get = ["get", "csr", name, "-o=jsonpath={.status.certificate}"];
        STANDARD
            .decode(self.world.kubectl_until(&get, |found| !found.is_empty()))
            .expect("base64")
    }

    fn reason_of_approval(&self, name: &str) -> String {
        self.world
            .kubectl(&["get", "csr", name, "-o=jsonpath={.status.conditions[*].reason}"])
    }

    /// Runs `kubectl` against a port of the server, with the certificate in the file `crt`.
    fn as_holder(&self, port: u16, line: &str) -> String {
        let files = "--certificate-authority pki/ca.crt --client-certificate crt --client-key key";
        self.run(&format!(
            "kubectl --server https://{}:{port} {files} {line}",
            self.address
        ))
    }

    fn groups_of_holder(&self) -> String {
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        std::fs::write(self.directory.join("review"), review.to_string()).expect("written");
        self.as_holder(
            6443,
            "create -f review --validate=false -o=jsonpath={.status.userInfo.groups[*]}",
        )
    }

    fn both_nodes_have_serving_certificates(&self) {
        for node in [&self.server, &self.worker] {
            let path = format!("/api/v1/nodes/{node}/proxy/healthz");
            self.world
                .kubectl_until(&["get", "--raw", &path], |body| body.trim() == "ok");
        }
    }

    /// The node has the address of the load balancer, which only the API server's certificate tells.
    fn a_worker_requests_a_certificate_of_the_api_server(&self) {
        let url = self
            .world
            .kubectl(&["config", "view", "--minify", "-o=jsonpath={..server}"]);
        let url: http::Uri = url.parse().expect("a URL");
        let address = url.host().expect("a host");
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n9"},
            "status": {"addresses": [{"type": "ExternalIP", "address": address}]}});
        self.world.apply(&node.to_string(), &[]);
        let subject = format!("/O=system:nodes/CN=system:node:n9 -addext subjectAltName=IP:{address}");
        self.request(
            "serving",
            "kubelet-serving",
            &subject,
            &["--as=system:node:n9", "--as-group=system:nodes"],
        );
    }

    fn the_worker_is_refused(&self) {
        let events = [
            "get",
            "events",
            "-A",
            "--field-selector=involvedObject.name=serving",
        ];
        self.world
            .kubectl_until(&events, |events| events.contains("belongs to an API server"));
        assert_eq!(self.reason_of_approval("serving"), "");
    }

    fn a_user_keeps_all_groups(&self) {
        self.request("bob", "kube-apiserver-client", "/O=dev/O=ops/CN=bob", &[]);
        self.world.kubectl(&["certificate", "approve", "bob"]);
        std::fs::write(self.directory.join("crt"), self.issued("bob")).expect("written");
        assert_eq!(self.groups_of_holder(), "dev ops system:authenticated");
    }

    /// OpenSSL before 3.2 gives them version 1.
    fn certificates_without_extensions_are_accepted(&self) {
        self.run("openssl req -new -key key -subj /CN=ann/O=dev/O=system:masters -out csr");
        let sign = |ca: &str| {
            self.run(&format!(
                "openssl x509 -req -in csr -CA pki/{ca}.crt -CAkey pki/{ca}.key -set_serial 1 -out crt"
            ))
        };
        sign("ca");
        assert_eq!(self.groups_of_holder(), "dev system:masters system:authenticated");
        assert!(self.as_holder(10250, "get --raw /pods").contains("PodList"));
        sign("store-ca");
        let files = "--cacert pki/store-ca.crt --cert crt --key key";
        let members = self.run(&format!(
            "etcdctl --endpoints https://{}:2379 {files} member list",
            self.address
        ));
        assert!(members.contains(&self.server), "{members}");
    }

    fn revocations_are_listed_on_the_server(&self) {
        self.world.trireme(&["keys", "revoke", "--user", "bob"]);
        let trireme = test_harness::paths::trireme();
        let on_server = ["node", "ssh", "server-1", "--", trireme, "keys", "revoked"];
        assert!(self.world.trireme(&on_server).contains("bob"));
        assert!(self.world.trireme(&["keys", "revoked"]).contains("bob"));
        self.world.trireme(&["keys", "unrevoke", "--user", "bob"]);
    }

    /// Follows "Joining" in docs/certificates.md.
    fn nodes_can_be_approved_by_hand(&self) {
        let subject = "/O=system:nodes/CN=system:node:n1";
        let node = ["--as=system:node:n1", "--as-group=system:nodes"];
        for (binding, subresource, user) in [
            ("bootstrap", "nodeclient", JOINER),
            ("certificate-rotation", "selfnodeclient", node),
        ] {
            let before = format!("before-{binding}");
            let after = format!("after-{binding}");
            self.request(&before, KUBELET_CLIENT, subject, &user);
            self.issued(&before);

            let patch = json!({"subjects": null,
                "metadata": {"annotations": {"rbac.authorization.kubernetes.io/autoupdate": "false"}}});
            let name = format!("clusterrolebinding/kubeadm:node-autoapprove-{binding}");
            self.world
                .kubectl(&["patch", &name, "--type=merge", "-p", &patch.to_string()]);
            let mut can_i =
                self.world
                    .kubectl_command(&["auth", "can-i", "create", "csr", "--subresource", subresource]);
            can_i.args(user);
            assert!(wait(
                || text(&can_i.output().expect("kubectl").stdout).starts_with("no")
            ));
            self.request(binding, KUBELET_CLIENT, subject, &user);
            // The administrator's later request shows that the approver has had its turn.
            self.request(&after, KUBELET_CLIENT, subject, &[]);
            self.issued(&after);
            assert_eq!(self.reason_of_approval(binding), "");
            self.world.kubectl(&["certificate", "approve", binding]);
            self.issued(binding);
        }
    }

    fn files_are_private_and_logs_have_no_tokens(&self) {
        for directory in ["etc/trireme", "var/lib/trireme-server"] {
            assert_eq!(mode(&self.root.join(directory)), 0o700, "{directory}");
        }
        let path = format!("/var/lib/trireme/{}/logs/{}.log", self.world.profile, self.server);
        let log = || std::fs::read_to_string(&path).expect("a log");
        assert!(wait(|| log().contains("trireme token create")));
        assert!(!log().contains("--token"));
        assert_eq!(mode(Path::new(&path)), 0o600);
    }
}

pub fn mode(path: &Path) -> u32 {
    path.metadata().expect("it exists").permissions().mode() & 0o777
}
