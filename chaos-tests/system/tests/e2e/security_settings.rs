//! The settings for authentication, authorization and the audit log, each in the `server.yaml` of a
//! running server. Settings that exclude each other have separate clusters.

mod history;
mod provider;
mod server;

use crate::world::wait;
use provider::Provider;
use serde_json::{Value, json};
use server::Server;

const DIAGNOSIS: &str = "get --raw /diagnosis?scope=cluster";
const AUDIT: &str = "audit-policy-file: policy.yaml\naudit-log-path: audit.log\n";
const POLICY: &str = "apiVersion: audit.k8s.io/v1\nkind: Policy\nomitStages: [RequestReceived]\nrules:\n";
const AUTHENTICATION: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\n";
const AUTHORIZATION: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthorizationConfiguration\n";
/// The provider's webhook allows the first, denies the second, and fails for the third.
const GRANTED: &str = "/api/v1/namespaces/granted/pods";
const DENIED: &str = "/api/v1/namespaces/denied/pods";
const FAILING: &str = "/api/v1/namespaces/failing/pods";

#[test]
fn a_cluster_works_with_oidc_webhooks_and_an_audit_log() {
    let provider = Provider::start();
    let mut server = Server::prepare();
    std::fs::write(server.path("provider.crt"), &provider.ca_pem).expect("written");
    server.write("webhook.conf", &provider.kubeconfig());
    let rules = "- &robot {level: Metadata, users: [robot], verbs: [list]}\n\
                 - {<<: *robot, level: None, verbs: [create]}\n\
                 - {level: Metadata, verbs: [create]}\n";
    server.write("policy.yaml", &format!("{POLICY}{rules}"));
    server.start(&format!(
        "{AUDIT}
oidc-issuer-url: {}/staff
oidc-ca-file: provider.crt
oidc-client-id: kubernetes
oidc-username-claim: email
oidc-groups-claim: groups
authentication-token-webhook-config-file: webhook.conf
authorization-mode: Node,RBAC,Webhook
authorization-webhook-config-file: webhook.conf
",
        provider.url
    ));
    server.rolls_out_a_deployment();

    assert!(!server.kubectl(DIAGNOSIS).contains("authenticator"));

    let claims =
        |audience| json!({"aud": audience, "sub": "1", "email": "ann@example.com", "groups": ["team"]});
    let ann = provider.id_token("staff", claims("kubernetes"));
    let user = server.user_of(&ann);
    assert_eq!(user["username"], "ann@example.com");
    assert_eq!(user["groups"], json!(["team", "system:authenticated"]));
    assert_eq!(
        server.status(Some(&provider.id_token("staff", claims("other"))), GRANTED),
        401
    );

    assert_eq!(server.user_of(provider::ROBOT_TOKEN)["username"], "robot");
    assert_eq!(server.status(Some("unknown"), GRANTED), 401);
    assert_eq!(server.status(Some(provider::ROBOT_TOKEN), GRANTED), 200);
    assert_eq!(server.status(Some(provider::ROBOT_TOKEN), DENIED), 403);
    // RBAC comes first, so the webhook can't deny what a role allows.
    server.kubectl("create clusterrolebinding team --clusterrole=view --group=team");
    assert!(wait(|| server.status(Some(&ann), DENIED) == 200));

    let log = std::fs::read_to_string(server.path("audit.log")).expect("a log");
    let complete = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let events: Vec<Value> = complete
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    let logged = |user: &str, verb: &str| {
        events
            .iter()
            .any(|event| event["user"]["username"] == user && event["verb"] == verb)
    };
    assert!(logged("robot", "list") && !logged("robot", "create"));
    assert!(logged("ann@example.com", "create") && !logged("ann@example.com", "list"));
}

#[test]
fn the_diagnosis_names_the_authenticators_that_fail() {
    let provider = Provider::start();
    let mut server = Server::prepare();
    let closed = "https://127.0.0.1:1";
    server.write(
        "webhook.conf",
        &provider.kubeconfig().replace(&provider.url, closed),
    );
    std::fs::write(server.path("provider.crt"), &provider.ca_pem).expect("written");
    server.start(&format!(
        "oidc-issuer-url: {closed}\noidc-ca-file: provider.crt\noidc-client-id: kubernetes\n\
         authentication-token-webhook-config-file: webhook.conf\n"
    ));
    let report = server.kubectl(DIAGNOSIS);
    assert!(
        report.contains("OIDC issuer") && report.contains("token webhook"),
        "{report}"
    );
}

#[test]
fn a_cluster_works_with_files_for_authentication_and_authorization() {
    let provider = Provider::start();
    let mut server = Server::prepare();
    let url = &provider.url;
    let ca = json!(provider.ca_pem);
    server.write("webhook.conf", &provider.kubeconfig());
    let issuers = format!(
        r#"{AUTHENTICATION}
anonymous: {{enabled: yes, conditions: [{{path: /readyz}}]}}
jwt:
- issuer: &staff {{url: "{url}/staff", audiences: [kubernetes], certificateAuthority: {ca}}}
  claimMappings: {{username: {{claim: sub, prefix: "staff:"}}}}
- issuer: {{<<: *staff, url: "{url}/guests"}}
  claimMappings: {{username: {{expression: "'guest:' + claims.sub"}}}}
  claimValidationRules: [{{expression: "claims.sub != 'eve'", message: not invited}}]
"#
    );
    server.write("authentication.yaml", &issuers);
    let authorizers = format!(
        "{AUTHORIZATION}
authorizers:
- {{type: Node, name: node}}
- type: Webhook
  name: provider
  webhook:
    timeout: 30s
    cacheUnauthorizedRequests: no
    subjectAccessReviewVersion: v1
    matchConditionSubjectAccessReviewVersion: v1
    matchConditions: [{{expression: \"!request.user.startsWith('staff:')\"}}]
    failurePolicy: Deny
    connectionInfo: {{type: KubeConfigFile, kubeConfigFile: {}}}
- {{type: RBAC, name: rbac}}
",
        server.path("webhook.conf").display()
    );
    server.write("authorization.yaml", &authorizers);
    server.start("authentication-config: authentication.yaml\nauthorization-config: authorization.yaml\n");
    server.rolls_out_a_deployment();

    assert_eq!(server.status(None, "/readyz"), 200);
    assert_eq!(server.status(None, "/version"), 401);
    let token = |issuer, name| provider.id_token(issuer, json!({"aud": "kubernetes", "sub": name}));
    let ann = token("staff", "ann");
    let bob = token("guests", "bob");
    assert_eq!(server.user_of(&ann)["username"], "staff:ann");
    assert_eq!(server.user_of(&bob)["username"], "guest:bob");
    assert_eq!(server.status(Some(&token("guests", "eve")), GRANTED), 401);

    // The webhook isn't asked about the staff. For others it comes before RBAC.
    assert_eq!(server.status(Some(&ann), GRANTED), 403);
    assert_eq!(server.status(Some(&bob), GRANTED), 200);
    server.kubectl("create clusterrolebinding all --clusterrole=view --group=system:authenticated");
    assert!(wait(|| server.status(Some(&bob), "/api/v1/pods") == 200));
    assert_eq!(server.status(Some(&ann), DENIED), 200);
    assert_eq!(server.status(Some(&bob), DENIED), 403);
    std::assert_matches!(server.status(Some(&bob), FAILING), 403 | 500);
}

#[test]
fn a_server_with_a_wrong_type_in_a_file_ends_and_names_file_and_key() {
    let server = Server::prepare();
    let audit = "audit-log-path: audit.log\naudit-policy-file";
    for (setting, header, text, key) in [
        (audit, POLICY, "- {level: None, users: hunter2}", "rules[0].users"),
        (
            "authentication-config",
            AUTHENTICATION,
            "anonymous: {enabled: hunter2}",
            "anonymous.enabled",
        ),
        (
            "authorization-config",
            AUTHORIZATION,
            "authorizers: hunter2",
            "authorizers",
        ),
        (
            "authentication-token-webhook-config-file",
            "",
            "users: [{user: hunter2}]",
            "users[0].user",
        ),
        (
            "tracing-config-file",
            "",
            "samplingRatePerMillion: hunter2",
            "samplingRatePerMillion",
        ),
    ] {
        server.write("wrong.yaml", &format!("{header}{text}\n"));
        let error = server.refusal(&format!("{setting}: wrong.yaml\n"));
        assert!(
            error.contains("wrong.yaml") && error.contains(&format!("{key}: expected")),
            "{error}"
        );
        assert!(!error.contains("hunter2"), "{error}");
    }
}
