//! Reduces objects, the cluster's status and logs to what is known to be harmless.
//!
//! Keys, numbers and booleans stay. A string stays only in a field that is listed here, so the text of a new
//! or unknown field is left out. Each list has names that are separated by spaces.

use serde_json::Value;

const LEFT_OUT: &str = "(left out)";
/// Fields that hold names, addresses, amounts, or the words of an enumeration.
const FIELDS: &str = "accessModes action address addresses admissionReviewVersions apiGroup apiGroups apiVersions architecture \
    averageValue cidr clusterIP clusterIPs component containerID driver effect except externalIPs fieldPath finalizers group \
    holderIdentity host hostIP hostname hosts image imageID ip ipFamilies key kind maxSurge maxUnavailable medium \
    minAvailable mountPath name names namespace operatingSystem operations operator osImage phase plural podCIDR podCIDRs \
    podIP policyTypes port protocol provisioner qosClass reason reportingComponent reportingInstance resource resources \
    schedule scheme scope sessionAffinity sideEffects singular sizeLimit status storedVersions strategy subPath subdomain \
    targetPort timeZone topologyKey type uid version whenDeleted whenScaled whenUnsatisfiable zone \
    finishedAt startedAt timeAdded";
/// By the conventions of the API, fields with these endings are like [`FIELDS`].
const ENDINGS: &str = "Mode Name Policy Revision Time Timestamp Type Version";
/// Fields that are harmless with all that is in them.
const TREES: &str = "allocatable allocatedResources capabilities capacity hard hostPath limits local overhead requests \
    taints tolerations used";
/// Fields that are harmless with all that is in them, once the content of Secrets is masked.
const LABELS: &str = "labels matchLabels nodeSelector selector values";
/// Maps whose keys are chosen by users, and so say nothing about their values.
const FREE_MAPS: &str = "annotations options parameters userAnnotations volumeAttributes";
/// The keys in such maps that are known.
const ANNOTATIONS: &str = "deployment.kubernetes.io/desired-replicas deployment.kubernetes.io/max-replicas \
    deployment.kubernetes.io/revision kubectl.kubernetes.io/restartedAt kubernetes.io/config.source \
    pv.kubernetes.io/bind-completed pv.kubernetes.io/bound-by-controller pv.kubernetes.io/provisioned-by \
    storageclass.kubernetes.io/is-default-class volume.kubernetes.io/selected-node volume.kubernetes.io/storage-provisioner";
/// The fields whose `message` explains a state. Events are the `items` of their list.
const WITH_MESSAGE: &str = "conditions items status waiting";
/// The reasons whose messages have only names and figures. Others may quote a command, its output, a mount
/// option or a rejected value.
const PLAIN_REASONS: &str = "BackOff BackoffLimitExceeded Completed ContainersNotInitialized ContainersNotReady \
    CrashLoopBackOff Created DeadlineExceeded ErrImageNeverPull ErrImagePull Evicted EvictionThresholdMet \
    ExternalProvisioning FailedBinding FailedCreatePodSandBox FailedDiscoveryCheck FailedGetResourceMetric \
    FailedScheduling ImagePullBackOff Killing KubeletNotReady KubeletReady LeaderElection MinimumReplicasAvailable \
    MinimumReplicasUnavailable MissingEndpoints NetworkNotReady NetworkRepaired NetworkRulesChanged NetworkRulesRefused \
    NewReplicaSetAvailable NodeNotReady NodeStatusUnknown NotListening Preempted ProgressDeadlineExceeded \
    ProvisioningSucceeded Pulled Pulling RegisteredNode ReplicaSetUpdated ScalingReplicaSet Scheduled SlowedCreate \
    SomeFinalizersRemain SomeResourcesRemain Started SuccessfulCreate SuccessfulDelete SuccessfulRescale \
    TaintManagerEviction Unschedulable WaitForFirstConsumer";
/// The further fields of `trireme status`, which Trireme writes about its own parts.
const STATUS_FIELDS: &str = "alarms backup_schedule behind between cause commands container context disabled drift \
    endpoint ends faults file holder id machine message of part profile quorum region release remedy rule server \
    severity standing state time unlisted_server verdict what zones";
/// The rules of the diagnosis whose evidence doesn't come from workloads.
const PLAIN_RULES: &str = "apiserver budget certificate leader quorum store";
/// The words that mark the first line of an entry in a log.
const LEVELS: &str = "ERROR WARN INFO DEBUG TRACE";
/// How the sources of log entries begin that handle neither workloads nor their Secrets. They explain a
/// cluster that is down: a fatal error, the machine's set-up, the store, connections and panics.
const PLAIN_SOURCES: &str = "trireme: trireme_ error: systemd[ kvstore openraft raft apiserver_server::store \
    apiserver_server::server kubeclient::transport kubeclient::election support::";
/// Fields that are long and of no help.
const BULKY: &str = "managedFields openAPIV3Schema";

/// Whether the mask knows all Secrets. If it doesn't, text that could have their content is left out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Secrets {
    Known,
    Unknown,
}

/// Replaces all other strings in a list of objects.
pub fn reduce_list(list: &mut Value, secrets: Secrets) {
    visit("", list, secrets);
}

fn visit(field: &str, value: &mut Value, secrets: Secrets) {
    match value {
        _ if has(TREES, field) || (has(LABELS, field) && secrets == Secrets::Known) => {}
        Value::String(_) if !is_harmless(field) => *value = LEFT_OUT.into(),
        Value::Array(items) => items.iter_mut().for_each(|item| visit(field, item, secrets)),
        Value::Object(entries) if has(FREE_MAPS, field) || has(LABELS, field) => {
            for (_, value) in entries.iter_mut().filter(|(key, _)| !has(ANNOTATIONS, key)) {
                *value = LEFT_OUT.into();
            }
        }
        Value::Object(fields) => {
            fields.retain(|name, _| !has(BULKY, name));
            let reason = fields.get("reason").and_then(Value::as_str).unwrap_or_default();
            let keeps_message =
                secrets == Secrets::Known && has(WITH_MESSAGE, field) && has(PLAIN_REASONS, reason);
            for (name, value) in fields {
                if name != "message" || !keeps_message {
                    visit(name, value, secrets);
                }
            }
        }
        _ => {}
    }
}

/// Replaces all other strings in a `field` of the output of `trireme status`, which is empty for the whole.
pub fn reduce_status(field: &str, value: &mut Value) {
    match value {
        Value::String(_) if !is_harmless(field) && !has(STATUS_FIELDS, field) => *value = LEFT_OUT.into(),
        Value::Array(items) => items.iter_mut().for_each(|item| reduce_status(field, item)),
        // The keys of `unknown` are sections, and its values are the command's own errors.
        Value::Object(fields) if field != "unknown" => {
            let is_plain = has(
                PLAIN_RULES,
                fields.get("rule").and_then(Value::as_str).unwrap_or_default(),
            );
            for (name, value) in fields {
                if name != "evidence" || !is_plain {
                    reduce_status(name, value);
                }
            }
        }
        _ => {}
    }
}

/// Keeps the time, the level and the message of each entry, up to its first field or quotation.
/// The entries of [`PLAIN_SOURCES`] stay whole.
pub fn reduce_log(log: &str) -> String {
    let reduced = log.lines().filter_map(|line| {
        let json = line
            .find('{')
            .and_then(|start| serde_json::from_str::<Value>(&line[start..]).ok());
        let entry = match json.filter(|entry| entry["level"].is_string() && entry["timestamp"].is_string()) {
            Some(entry) => {
                let parts = ["/timestamp", "/level", "/target", "/message", "/fields/message"];
                let [time, level, target, flat, nested] =
                    parts.map(|part| entry.pointer(part).and_then(Value::as_str).unwrap_or_default());
                format!("{time} {level} {target}: {flat}{nested}")
            }
            None => without_span_fields(line),
        };
        let message = entry.split(['=', '"', '{']).next().unwrap_or_default();
        let head: Vec<_> = message.split_whitespace().take(7).collect();
        let level = head.iter().position(|word| has(LEVELS, word));
        let is_plain = |word: &&str| PLAIN_SOURCES.split(' ').any(|source| word.starts_with(source));
        match level {
            // The source follows the level and the spans.
            Some(level)
                if head[level + 1..]
                    .iter()
                    .take(2)
                    .any(|word| word.ends_with(':') && is_plain(word)) =>
            {
                Some(format!("{line}\n"))
            }
            Some(_) if message.len() == entry.len() => Some(format!("{message}\n")),
            Some(_) => Some(format!("{message} {LEFT_OUT}\n")),
            None => {
                (head.iter().any(is_plain) || message.contains(" panicked at ")).then(|| format!("{line}\n"))
            }
        }
    });
    reduced.collect()
}

/// Removes the fields of spans, as in `pod{name=a}: message`.
fn without_span_fields(line: &str) -> String {
    let mut kept = String::new();
    let mut rest = line;
    while let Some((before, after)) = rest.split_once('{')
        && let Some((_, after)) = after.split_once("}:")
    {
        kept += before;
        kept.push(':');
        rest = after;
    }
    kept + rest
}

fn is_harmless(field: &str) -> bool {
    has(FIELDS, field) || ENDINGS.split(' ').any(|ending| field.ends_with(ending))
}

fn has(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

#[cfg(test)]
mod tests {
    use super::{LEFT_OUT, Secrets, reduce_list};
    use serde_json::{Value, json};

    fn objects(secret: &str) -> Value {
        let request = json!({"httpGet": {"port": "web", "path": secret, "httpHeaders": [{"name": "X-Key", "value": secret}]}});
        json!({"items": [
            {"metadata": {"name": "p", "labels": {"app": "shop"}, "creationTimestamp": "2026-01-01T00:00:00Z",
                "annotations": {"kapp.k14s.io/original": secret, "name": secret, "deployment.kubernetes.io/revision": "2"}},
             "spec": {"nodeName": "n1", "priority": 7, "fieldOfTomorrow": secret,
                "volumes": [{"name": "v", "csi": {"driver": "d", "volumeAttributes": {"key": secret}}}],
                "containers": [{"image": "shop:1", "command": [secret], "args": [secret], "livenessProbe": request,
                    "resources": {"limits": {"cpu": "1"}}, "lifecycle": {"preStop": request},
                    "env": [{"name": "A", "value": secret}, {"name": "B", "valueFrom": {"fieldRef": {"fieldPath": "x"}}}]}]},
             "status": {"conditions": [{"type": "Ready", "status": "False", "reason": "ContainersNotReady", "message": "not ready"}],
                "containerStatuses": [{"state": {"terminated": {"reason": "Error", "message": secret}}}]}},
            {"provisioner": "d", "parameters": {"key": secret}, "mountOptions": [secret]},
            {"webhooks": [{"clientConfig": {"url": secret, "caBundle": secret}}]},
            {"reason": "FailedScheduling", "message": "0/1 nodes are available"},
            {"reason": "ReasonOfTomorrow", "message": secret},
            {"reason": "Unhealthy", "message": secret},
        ]})
    }

    #[test]
    fn only_text_that_is_known_to_be_harmless_stays() {
        let mut list = objects("hunter2");
        list["items"][0]["metadata"]["managedFields"] = json!([{}]);
        reduce_list(&mut list, Secrets::Known);
        assert_eq!(list, objects(LEFT_OUT));
    }
}
