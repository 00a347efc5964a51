//! Authentication and authorization: certificates, tokens, bootstrap tokens, roles, impersonation.

use crate::cluster::{ACCOUNTS, Cluster, DEADLINE, eventually, until};
use anyhow::ensure;
use apiserver_server::{AuditLog, OidcConfig};
use bytes::Bytes;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use support::{Network as _, TokioNetwork, WallClock};
use tokio::sync::{mpsc, oneshot};
use trireme_tls::{CertificateRequest, ServerTls, Usage};

const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";

#[tokio::test(flavor = "multi_thread")]
async fn strangers_see_what_rbac_gives_them_and_nothing_else() {
    let cluster = Cluster::start().await;
    let stranger = cluster.client_to(0, None);
    assert_eq!(stranger.get("/version").await.1["gitVersion"], "v1.36.0+trireme");
    let (status, ..) = stranger.send(Method::GET, "/livez", &[], Bytes::new()).await;
    assert_eq!(status, StatusCode::OK);
    let (code, status) = stranger.get("/api/v1/namespaces/default/pods").await;
    assert_eq!(
        (code, &status["message"]),
        (
            403,
            &json!(
                "pods is forbidden: User \"system:anonymous\" cannot list resource \"pods\" in API group \"\" in the \
                 namespace \"default\""
            )
        )
    );
    // The contact data that joining nodes read, and the keys for a federation once its role is bound.
    let public = "/api/v1/namespaces/kube-public/configmaps";
    let admin = cluster.client();
    for name in ["cluster-info", "other"] {
        admin.create(public, json!({"metadata": {"name": name}})).await;
    }
    assert_eq!(stranger.get(&format!("{public}/cluster-info")).await.0, 200);
    assert_eq!(stranger.get(&format!("{public}/other")).await.0, 403);
    assert_eq!(stranger.get("/openid/v1/jwks").await.0, 403);
    let federation = json!({"metadata": {"name": "federation"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole",
            "name": "system:service-account-issuer-discovery"},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group",
            "name": "system:unauthenticated"}]});
    admin
        .create(
            "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
            federation,
        )
        .await;
    until("the binding takes effect", async || {
        stranger.get("/openid/v1/jwks").await.0 == 200
    })
    .await;
    let mut wrong = cluster.client_to(0, None);
    wrong.token = Some("nonsense".to_owned());
    assert_eq!(wrong.get("/version").await.0, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_account_token_does_what_its_roles_say_until_the_account_is_gone() {
    let cluster = Cluster::start().await;
    let admin = cluster.client();
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    admin.create_named(accounts, "robot").await;
    let request = json!({"spec": {"expirationSeconds": 600}});
    let token = admin.create(&format!("{accounts}/robot/token"), request).await;
    let mut robot = cluster.client_to(0, None);
    robot.token = token["status"]["token"].as_str().map(str::to_owned);
    let pods = "/api/v1/namespaces/default/pods";
    let (code, status) = robot.get(pods).await;
    assert_eq!(code, 403);
    assert_eq!(
        status["message"],
        "pods is forbidden: User \"system:serviceaccount:default:robot\" cannot list resource \"pods\" in API group \
         \"\" in the namespace \"default\""
    );
    let binding = json!({"metadata": {"name": "robot"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"},
        "subjects": [{"kind": "ServiceAccount", "name": "robot", "namespace": "default"}]});
    admin.create(BINDINGS, binding).await;
    until("the binding takes effect", async || {
        robot.get(pods).await.0 == 200
    })
    .await;
    // Users can't grant permissions that they don't have.
    let grab = json!({"metadata": {"name": "grab"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "ServiceAccount", "name": "robot", "namespace": "default"}]});
    let (code, _) = robot.post(BINDINGS, grab.clone()).await;
    assert_eq!(code, 403);
    let binding = json!({"metadata": {"name": "robot-admin"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "admin"},
        "subjects": [{"kind": "ServiceAccount", "name": "robot", "namespace": "default"}]});
    admin.create(BINDINGS, binding).await;
    eventually(async || {
        let (code, status) = robot.post(BINDINGS, grab.clone()).await;
        assert_eq!(code, 403, "{status}");
        let text = status["message"].as_str().unwrap_or_default();
        ensure!(
            text.contains("is attempting to grant RBAC permissions not currently held"),
            "{text}"
        );
        Ok(())
    })
    .await;
    let review = admin
        .create(
            "/apis/authentication.k8s.io/v1/tokenreviews",
            json!({"spec": {"token": robot.token}}),
        )
        .await;
    assert_eq!(review["status"]["authenticated"], true);
    assert_eq!(
        review["status"]["user"]["username"],
        "system:serviceaccount:default:robot"
    );
    let (code, _) = admin.delete(&format!("{accounts}/robot")).await;
    assert_eq!(code, 200);
    // As upstream, tokens are checked against a cache, which sees the deletion after its response.
    until("the token is refused", async || robot.get(pods).await.0 == 401).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_review_lists_audiences_in_the_order_of_the_request() {
    let cluster = Cluster::start().await;
    let admin = cluster.client();
    admin.create_named(ACCOUNTS, "robot").await;
    let request = json!({"spec": {"audiences": ["a", "b", "c"]}});
    let issued = admin.create(&format!("{ACCOUNTS}/robot/token"), request).await;
    let review = json!({"spec": {"token": issued["status"]["token"], "audiences": ["c", "other", "a"]}});
    let review = admin
        .create("/apis/authentication.k8s.io/v1/tokenreviews", review)
        .await;
    assert_eq!(review["status"]["audiences"], json!(["c", "a"]), "{review}");
}

/// Many CI systems and dashboards wait for such a token.
#[tokio::test(flavor = "multi_thread")]
async fn a_token_in_a_secret_is_good_until_the_secret_goes() {
    let cluster = Cluster::start().await;
    let admin = cluster.client();
    let secrets = "/api/v1/namespaces/default/secrets";
    let secret = json!({"metadata": {"name": "robot-token",
        "annotations": {"kubernetes.io/service-account.name": "robot"}},
        "type": "kubernetes.io/service-account-token"});
    admin.create(secrets, secret.clone()).await;
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    admin.create_named(accounts, "robot").await;
    let path = format!("{secrets}/robot-token");
    let data = eventually(async || {
        let (_, secret) = admin.get(&path).await;
        ensure!(secret["data"]["token"].is_string(), "{secret}");
        Ok(secret["data"].clone())
    })
    .await;
    let text = |key: &str| {
        use base64::Engine as _;
        let encoded = data[key].as_str().expect("text");
        let bytes = base64::engine::general_purpose::STANDARD.decode(encoded);
        String::from_utf8(bytes.expect("base64")).expect("text")
    };
    assert_eq!(text("namespace"), "default");
    assert_eq!(text("ca.crt"), cluster.ca.cert_pem());
    let mut robot = cluster.client_to(0, None);
    robot.token = Some(text("token"));
    let reviews = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let who = robot.create(reviews, json!({})).await;
    assert_eq!(
        who["status"]["userInfo"]["username"],
        "system:serviceaccount:default:robot"
    );
    let (code, _) = admin.delete(&path).await;
    assert_eq!(code, 200);
    until("the token is refused", async || {
        robot.post(reviews, json!({})).await.0 == 401
    })
    .await;
    // A Secret is deleted with its account.
    admin.create(secrets, secret).await;
    until("the second Secret gets a token", async || {
        !admin.get(&path).await.1["data"]["token"].is_null()
    })
    .await;
    let account = format!("{accounts}/robot");
    assert_eq!(admin.delete(&account).await.0, 200);
    until("the Secret is deleted", async || admin.get(&path).await.0 == 404).await;
}

/// Joining nodes get their permissions from the API server itself, not only from `trireme up`.
#[tokio::test(flavor = "multi_thread")]
async fn every_cluster_lets_nodes_join_by_token() {
    let cluster = Cluster::start().await;
    let admin = cluster.client();
    let review = |group: &str, verb: &str, subresource: &str| {
        json!({"spec": {"user": "u", "groups": [group], "resourceAttributes": {"group": "certificates.k8s.io",
            "resource": "certificatesigningrequests", "subresource": subresource, "verb": verb}}})
    };
    let joiners = "system:bootstrappers:kubeadm:default-node-token";
    for (group, verb, subresource, allowed) in [
        (joiners, "create", "", true),
        (joiners, "create", "nodeclient", true),
        (joiners, "create", "selfnodeclient", false),
        ("system:nodes", "create", "selfnodeclient", true),
        ("system:authenticated", "create", "nodeclient", false),
    ] {
        let reviews = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
        let response = admin.create(reviews, review(group, verb, subresource)).await;
        assert_eq!(response["status"]["allowed"], allowed, "{group} {subresource}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bootstrap_token_joins_and_an_impersonator_is_checked() {
    let cluster = Cluster::start().await;
    let admin = cluster.client();
    let secret = json!({"metadata": {"name": "bootstrap-token-abcdef"}, "type": "bootstrap.kubernetes.io/token",
        "stringData": {"token-id": "abcdef", "token-secret": "0123456789abcdef",
            "usage-bootstrap-authentication": "true", "auth-extra-groups": "system:bootstrappers:workers"}});
    admin
        .create("/api/v1/namespaces/kube-system/secrets", secret)
        .await;
    let mut joiner = cluster.client_to(0, None);
    joiner.token = Some("abcdef.0123456789abcdef".to_owned());
    let who = joiner
        .create("/apis/authentication.k8s.io/v1/selfsubjectreviews", json!({}))
        .await;
    assert_eq!(who["status"]["userInfo"]["username"], "system:bootstrap:abcdef");
    joiner.token = Some("abcdef.0123456789abcdee".to_owned());
    assert_eq!(joiner.get("/api").await.0, 401);
    let bob = cluster.client_to(0, Some(&cluster.issue("bob", "people", Usage::Client)));
    let as_admin = [
        ("impersonate-user", "kubernetes-admin"),
        ("impersonate-group", "system:masters"),
    ];
    let (status, ..) = bob
        .send(Method::GET, "/api/v1/secrets", &as_admin, Bytes::new())
        .await;
    assert_eq!(status, StatusCode::FORBIDDEN);
    let (status, ..) = admin
        .send(
            Method::GET,
            "/api/v1/secrets",
            &[("impersonate-user", "bob")],
            Bytes::new(),
        )
        .await;
    assert_eq!(status, StatusCode::FORBIDDEN);
    // Values that are encrypted in the store are readable for authorized users.
    let (_, secret) = admin
        .get("/api/v1/namespaces/kube-system/secrets/bootstrap-token-abcdef")
        .await;
    assert_eq!(secret["data"]["token-id"], "YWJjZGVm");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reads_only_what_its_pods_refer_to() {
    let cluster = Cluster::start().await;
    let admin = cluster.client();
    let node = cluster.client_to(
        0,
        Some(&cluster.issue("system:node:n1", "system:nodes", Usage::Client)),
    );
    for name in ["mine", "other"] {
        admin
            .create_named("/api/v1/namespaces/default/secrets", name)
            .await;
    }
    node.create_named("/api/v1/nodes", "n1").await;
    let (code, _) = node
        .post("/api/v1/nodes", json!({"metadata": {"name": "n2"}}))
        .await;
    assert_eq!(code, 403);
    admin
        .create_named("/api/v1/namespaces/default/serviceaccounts", "default")
        .await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "i"}],
        "volumes": [{"name": "v", "secret": {"secretName": "mine"}}]}});
    admin.create("/api/v1/namespaces/default/pods", pod).await;
    until("the node may read its pod's Secret", async || {
        node.get("/api/v1/namespaces/default/secrets/mine").await.0 == 200
    })
    .await;
    assert_eq!(node.get("/api/v1/namespaces/default/secrets/other").await.0, 403);
    assert_eq!(
        node.get("/api/v1/pods?fieldSelector=spec.nodeName%3Dn1").await.0,
        200
    );
    assert_eq!(node.get("/api/v1/secrets").await.0, 403);
    // Tokens only for its own pods, evictions only of its own pods.
    let token = "/api/v1/namespaces/default/serviceaccounts/default/token";
    let (code, status) = node.post(token, json!({"spec": {}})).await;
    assert_eq!(code, 403, "{status}");
    assert!(
        status["message"]
            .as_str()
            .is_some_and(|text| text.contains("not bound to a pod")),
        "{status}"
    );
    let uid = admin.get("/api/v1/namespaces/default/pods/p").await.1["metadata"]["uid"].clone();
    let bound =
        json!({"spec": {"boundObjectRef": {"kind": "Pod", "apiVersion": "v1", "name": "p", "uid": uid}}});
    node.create(token, bound).await;
    let pods = "/api/v1/namespaces/default/pods";
    let elsewhere = json!({"metadata": {"name": "q"},
        "spec": {"nodeName": "n2", "containers": [{"name": "c", "image": "i"}]}});
    admin.create(pods, elsewhere).await;
    let eviction =
        |name: &str| json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
    assert_eq!(
        node.post(&format!("{pods}/q/eviction"), eviction("q")).await.0,
        403
    );
    assert_eq!(
        node.post(&format!("{pods}/p/eviction"), eviction("p")).await.0,
        201
    );
}

/// The audit log must show failed attempts.
#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_contains_users_requests_and_results() {
    let mut cluster = Cluster::without_server().await;
    let path = cluster.directory().join("audit.log");
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived], rules: [\
        {level: None, users: ['system:apiserver']}, {level: Metadata, resources: [{group: '', resources: [secrets]}]}, \
        {level: RequestResponse, resources: [{group: '', resources: [configmaps]}]}]}";
    let log = AuditLog::open(policy, &path).expect("a log");
    cluster.add_server_with(|server| server.with_audit(log)).await;
    let admin = cluster.client();
    let object = |name: &str| json!({"metadata": {"name": name}, "data": {"k": "dg=="}});
    admin
        .create("/api/v1/namespaces/default/configmaps", object("m"))
        .await;
    admin
        .create("/api/v1/namespaces/default/secrets", object("s"))
        .await;
    let yaml = "application/yaml";
    let encodings = [
        ("in-yaml", yaml, "metadata:\n  name: in-yaml\ndata:\n  k: v\n"),
        (
            "lone-surrogate",
            "application/json",
            r#"{"metadata": {"name": "lone-surrogate"}, "data": {"k": "v", "odd": "\ud800"}}"#,
        ),
    ];
    for (_, content_type, body) in encodings {
        let headers = [("content-type", content_type), ("accept", yaml)];
        let maps = "/api/v1/namespaces/default/configmaps";
        let (status, _, response) = admin.send(http::Method::POST, maps, &headers, body.into()).await;
        assert_eq!(status, 201, "{response:?}");
    }
    let stranger = cluster.client_to(0, None);
    let secret = "/api/v1/namespaces/default/secrets/s";
    assert_eq!(stranger.get(secret).await.0, 403);
    let text = std::fs::read_to_string(&path).expect("a log");
    let events: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("an event"))
        .collect();
    let of = |verb: &str, resource: &str| {
        events
            .iter()
            .find(|event| event["verb"] == verb && event["objectRef"]["resource"] == resource)
            .unwrap_or_else(|| panic!("{verb} {resource} isn't in {text}"))
    };
    let map = of("create", "configmaps");
    assert_eq!(map["user"]["username"], "kubernetes-admin");
    assert_eq!(map["requestObject"]["data"]["k"], "dg==");
    assert_eq!(map["responseObject"]["metadata"]["name"], "m");
    assert_eq!(map["responseStatus"]["code"], 201);
    assert_eq!(map["objectRef"]["name"], "m");
    for (name, ..) in encodings {
        let event = events.iter().find(|event| event["objectRef"]["name"] == name);
        let event = event.unwrap_or_else(|| panic!("{name} isn't in {text}"));
        assert_eq!(event["requestObject"]["data"]["k"], "v", "{name}");
        assert_eq!(event["responseObject"]["data"]["k"], "v", "{name}");
    }
    assert!(of("create", "secrets").get("requestObject").is_none());
    assert_eq!(of("create", "secrets")["objectRef"]["name"], "s");
    let rejected = of("get", "secrets");
    assert_eq!(rejected["user"]["username"], "system:anonymous");
    assert_eq!(rejected["annotations"]["authorization.k8s.io/decision"], "forbid");
}

/// A request for the issuer's key. It hangs until it is sent the ID under which to publish the key.
type Fetch = oneshot::Sender<&'static str>;

/// Starts an OIDC issuer with one key, and an API server that trusts it.
/// The first fetch gets the key with the ID `k`. Returns the issuer's URL and the later fetches.
async fn issuer(cluster: &mut Cluster, key: &rcgen::KeyPair) -> (String, mpsc::Receiver<Fetch>) {
    use base64::Engine as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let listener = TokioNetwork.listen("127.0.0.1:0").await.expect("listens");
    let issuer = format!("https://{}", listener.local_addr().expect("an address"));
    let point = key.public_key_raw();
    let encode = |bytes: &[u8]| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes);
    let mut keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "k", "alg": "ES256",
        "x": encode(&point[1..33]), "y": encode(&point[33..65])}]});
    let discovery = json!({"issuer": issuer, "jwks_uri": format!("{issuer}/moved")});
    let tls = ServerTls::new(&cluster.issue("issuer", "x", Usage::Server), None, false).expect("TLS");
    let (later, fetches) = mpsc::channel::<Fetch>(1);
    let groups = signed(
        key,
        "k",
        json!({"iss": issuer, "aud": "trireme", "groups": ["distant"]}),
    );
    tokio::spawn(async move {
        let mut was_fetched = false;
        while let Ok((stream, _)) = listener.accept().await {
            let Ok((mut stream, _)) = tls.accept(stream).await else {
                continue;
            };
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.expect("a request"));
            }
            let body = if head.starts_with(b"GET /keys ") {
                if was_fetched {
                    let (fetch, id) = oneshot::channel();
                    later.send(fetch).await.expect("the test expects a fetch");
                    let id = id.await.expect("a key ID");
                    keys["keys"][0]["kid"] = json!(id);
                }
                was_fetched = true;
                &keys
            } else {
                &discovery
            }
            .to_string();
            let (status, body) = if head.starts_with(b"GET /moved ") {
                ("302 Found\r\nlocation: keys", "")
            } else if !head.starts_with(b"GET /groups ") {
                ("200 OK", body.as_str())
            } else if String::from_utf8_lossy(&head).contains("Bearer for-groups\r\n") {
                ("200 OK", groups.as_str())
            } else {
                ("401 Unauthorized", "")
            };
            let response = format!(
                "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(response.as_bytes()).await.expect("an answer");
            stream.flush().await.expect("an answer");
        }
    });
    let config = OidcConfig {
        issuer: issuer.clone(),
        client_id: "trireme".to_owned(),
        ca_pem: cluster.ca.cert_pem().to_owned(),
        username_claim: "sub".to_owned(),
        username_prefix: Some("oidc:".to_owned()),
        groups_claim: Some("groups".to_owned()),
        groups_prefix: String::new(),
        required_claims: Vec::new(),
    };
    cluster
        .add_server_with(|server| server.with_oidc(&config).expect("a good issuer"))
        .await;
    (issuer, fetches)
}

fn id_token(issuer: &str, key: &rcgen::KeyPair, key_id: &str, audience: &str) -> String {
    signed(
        key,
        key_id,
        json!({"iss": issuer, "sub": "ann", "aud": audience, "groups": ["people"]}),
    )
}

fn signed(key: &rcgen::KeyPair, key_id: &str, mut claims: Value) -> String {
    let mut header = jwt::Header::new(jwt::Algorithm::ES256);
    header.kid = Some(key_id.to_owned());
    claims["exp"] = json!(jiff::Timestamp::now().as_second() + 600);
    let signing = jwt::EncodingKey::from_ec_pem(key.serialize_pem().as_bytes()).expect("a key");
    jwt::sign(&header, &claims, &signing).expect("a token")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_token_of_the_issuer_identifies_its_user() {
    let mut cluster = Cluster::without_server().await;
    let key = trireme_tls::generate_key().expect("a key");
    let (issuer, _) = issuer(&mut cluster, &key).await;
    let token = |key: &rcgen::KeyPair, audience: &str| id_token(&issuer, key, "k", audience);
    let mut ann = cluster.client_to(0, None);
    let reviews = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    ann.token = Some(token(&key, "trireme"));
    let who = ann.create(reviews, json!({})).await;
    let user = &who["status"]["userInfo"];
    assert_eq!(user["username"], "oidc:ann");
    assert_eq!(user["groups"], json!(["people", "system:authenticated"]));
    let distributed = |bearer: &str| {
        let claims = json!({"iss": issuer, "sub": "ann", "aud": "trireme", "_claim_names": {"groups": "a"},
            "_claim_sources": {"a": {"endpoint": format!("{issuer}/groups"), "access_token": bearer}}});
        signed(&key, "k", claims)
    };
    ann.token = Some(distributed("for-groups"));
    let who = ann.create(reviews, json!({})).await;
    assert_eq!(
        who["status"]["userInfo"]["groups"],
        json!(["distant", "system:authenticated"])
    );
    let stolen = trireme_tls::generate_key().expect("a key");
    for token in [
        token(&key, "another"),
        token(&stolen, "trireme"),
        distributed("wrong"),
    ] {
        ann.token = Some(token);
        assert_eq!(ann.post(reviews, json!({})).await.0, 401);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_known_key_is_accepted_while_the_fetch_of_an_unknown_one_hangs() {
    let mut cluster = Cluster::without_server().await;
    let key = trireme_tls::generate_key().expect("a key");
    let (issuer, mut fetches) = issuer(&mut cluster, &key).await;
    let is_accepted = async |key_id: &str| {
        let mut ann = cluster.client_to(0, None);
        ann.token = Some(id_token(&issuer, &key, key_id, "trireme"));
        ann.get("/version").await.0 == 200
    };
    assert!(is_accepted("k").await);
    // The server rejects unknown keys without a fetch until ten seconds after the first one.
    let unknown = until("the new key is accepted", async || is_accepted("new").await);
    let known = async {
        let fetch = fetches.recv().await.expect("a fetch");
        // Only this fetch can bring the new key, so the test fails if the known key waits until it times out.
        fetches.close();
        assert!(is_accepted("k").await);
        fetch.send("new").expect("the issuer waits");
    };
    tokio::join!(unknown, known);
}

/// The system's clock, until it is stopped at some time.
#[derive(Default)]
struct StoppableClock(OnceLock<jiff::Timestamp>);

impl WallClock for StoppableClock {
    fn now(&self) -> jiff::Timestamp {
        self.0.get().copied().unwrap_or_else(jiff::Timestamp::now)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_outlives_the_certificate_that_opened_it() {
    use base64::Engine as _;
    let clock = Arc::new(StoppableClock::default());
    let mut cluster = Cluster::without_server().await;
    cluster.clock = clock.clone();
    cluster.add_server().await;
    let client = cluster.client();
    let response = client.send(Method::POST, "/console/api/token", &[], Bytes::new());
    let (status, _, token) = response.await;
    assert_eq!(status, StatusCode::OK);
    let claims = token.split(|byte| *byte == b'.').nth(1).expect("a JWT");
    let claims = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(claims);
    let claims: Value = serde_json::from_slice(&claims.expect("base64")).expect("claims");
    let lives = claims["exp"].as_i64().expect("an end") - claims["iat"].as_i64().expect("a begin");
    assert!(
        (3500..=3600).contains(&lives),
        "the certificate holds for an hour, the token for {lives} s"
    );

    let request = CertificateRequest {
        common_name: "kubernetes-admin".to_owned(),
        organizations: vec!["system:masters".to_owned()],
        subject_alt_names: Vec::new(),
        usage: Usage::Client,
        validity: Duration::from_secs(600),
    };
    let now = clock.now();
    let short = cluster.ca.issue(&request, now).expect("a certificate");
    // The handshake goes by the system's clock. By the server's, the certificate is in its last second.
    clock
        .0
        .get_or_init(|| now + (request.validity - Duration::from_secs(1)));
    let client = cluster.client_to(0, Some(&short));
    let (mut sender, connection) = client.connect().await;
    let ended = tokio::spawn(connection);
    let request = Request::get("/api/v1/nodes")
        .header("host", &client.address)
        .body(Full::default());
    let response = sender
        .send_request(request.expect("a request"))
        .await
        .expect("an answer");
    assert_eq!(response.status(), StatusCode::OK);
    response.into_body().collect().await.expect("a body");
    let ended = tokio::time::timeout(DEADLINE, ended).await;
    ended
        .expect("the server ends it")
        .expect("no panic")
        .expect("cleanly");
}
