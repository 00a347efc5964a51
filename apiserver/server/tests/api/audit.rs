//! The annotations of webhooks and policies in the audit log, and a log that hangs.

use crate::cluster::{ADMISSION, Cluster, MAPS, until};
use crate::webhook_server::{WebhookServer, patched};
use apiserver_server::AuditLog;
use serde_json::{Value, json};
use std::os::fd::AsRawFd as _;

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_and_policies_annotate_the_events_of_what_they_have_seen() {
    let mut cluster = Cluster::without_server().await;
    let path = cluster.directory().join("audit.log");
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived], \
        rules: [{level: Request, resources: [{group: '', resources: [configmaps]}]}]}";
    let log = AuditLog::open(policy, &path).expect("a log");
    cluster.add_server_with(|server| server.with_audit(log)).await;
    let admin = cluster.client();
    let server = WebhookServer::start(&cluster, |_| {
        let mut response = patched(&json!([{"op": "add", "path": "/data", "value": {"a": "b"}}]));
        response["auditAnnotations"] = json!({"why": "it was empty"});
        response
    })
    .await;
    let webhook = server.hook("fill", &["CREATE"], &["configmaps"], &json!({}));
    let configuration = json!({"metadata": {"name": "fill"}, "webhooks": [webhook]});
    admin
        .create(
            &format!("{ADMISSION}/mutatingwebhookconfigurations"),
            configuration,
        )
        .await;
    until("the webhook is in effect", async || {
        let map = json!({"metadata": {"name": "x"}});
        let (_, shown) = admin.post(&format!("{MAPS}?dryRun=All"), map).await;
        shown["data"]["a"] == "b"
    })
    .await;
    let policy = json!({"metadata": {"name": "noted"}, "spec": {
        "matchConstraints": {"resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
            "resources": ["configmaps"]}]},
        "auditAnnotations": [{"key": "size", "valueExpression": "string(object.data.size())"}],
        "validations": [{"expression": "object.metadata.name != 'refused'"}]}});
    admin
        .create(&format!("{ADMISSION}/validatingadmissionpolicies"), policy)
        .await;
    let binding = json!({"metadata": {"name": "noted"}, "spec": {"policyName": "noted", "validationActions": ["Deny"]}});
    admin
        .create(&format!("{ADMISSION}/validatingadmissionpolicybindings"), binding)
        .await;
    let rejected = json!({"metadata": {"name": "refused"}});
    until("the policy is in effect", async || {
        admin.post(MAPS, rejected.clone()).await.0 == 422
    })
    .await;
    admin.create_named(MAPS, "m").await;

    let text = std::fs::read_to_string(&path).expect("a log");
    let events: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("an event"))
        .collect();
    let annotations_of = |name: &str, code: u16| {
        let event = events.iter().rfind(|event| {
            event["requestObject"]["metadata"]["name"] == name && event["responseStatus"]["code"] == code
        });
        event.unwrap_or_else(|| panic!("{name} isn't in {text}"))["annotations"].clone()
    };
    // The reason for a rejection is the most important part of the log.
    for annotations in [annotations_of("m", 201), annotations_of("refused", 422)] {
        assert_eq!(
            annotations["fill.example.com/why"], "it was empty",
            "{annotations}"
        );
        assert_eq!(annotations["noted/size"], "1");
        assert_eq!(annotations["authorization.k8s.io/decision"], "allow");
        let json_of = |key: &str| -> Value {
            let text = annotations[key].as_str().expect("a text");
            serde_json::from_str(text).expect("JSON")
        };
        let mutation = json_of("mutation.webhook.admission.k8s.io/round_0_index_0");
        let expected = json!({"configuration": "fill", "webhook": "fill.example.com", "mutated": true});
        assert_eq!(mutation, expected);
        let patch = json_of("patch.webhook.admission.k8s.io/round_0_index_0");
        assert_eq!(patch["patch"][0]["path"], "/data");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_whose_log_hangs_refuses_requests_and_answers_health_checks() {
    let mut cluster = Cluster::without_server().await;
    let (mut reader, pipe) = std::io::pipe().expect("a pipe");
    let path = format!("/proc/self/fd/{}", pipe.as_raw_fd());
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, nonResourceURLs: ['/livez*']}, \
        {level: Request, resources: [{group: '', resources: [configmaps]}]}]}";
    let log = AuditLog::open(policy, path.as_ref()).expect("a log");
    cluster.add_server_with(|server| server.with_audit(log)).await;
    let admin = cluster.client();

    // Its last event doesn't fit into the pipe.
    let large = json!({"metadata": {"name": "large"}, "data": {"a": "x".repeat(512 << 10)}});
    assert_eq!(admin.post(MAPS, large).await.0, 504);
    assert_eq!(
        admin.post(MAPS, json!({"metadata": {"name": "refused"}})).await.0,
        503
    );
    assert_eq!(admin.text("/livez/ping").await.0, 200);
    let (code, checks) = admin.text("/readyz").await;
    assert!(code == 500 && checks.contains("[-]audit-log"), "{checks}");

    std::thread::spawn(move || std::io::copy(&mut reader, &mut std::io::sink()));
    cluster.ready(0).await;
    assert_eq!(admin.get(&format!("{MAPS}/refused")).await.0, 404);
}
