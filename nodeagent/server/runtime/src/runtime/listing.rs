//! The responses of `ListPodSandbox` and `ListContainers`, with only the fields of a [`PodSummary`].
//!
//! The agent lists everything once a second. The generated types would allocate each label and annotation.

use super::{PodSummary, convert};
use nodeagent_core::label;
use prost::Message;
use prost::bytes::Bytes;
use proto::cri;
use std::collections::BTreeMap;

#[derive(Message)]
pub(super) struct Sandboxes {
    #[prost(message, repeated, tag = "1")]
    items: Vec<Sandbox>,
}

#[derive(Message)]
struct Sandbox {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(int32, tag = "3")]
    state: i32,
    #[prost(message, repeated, tag = "5")]
    labels: Vec<Label>,
}

#[derive(Message)]
pub(super) struct Containers {
    #[prost(message, repeated, tag = "1")]
    items: Vec<Container>,
}

#[derive(Message)]
struct Container {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(int32, tag = "6")]
    state: i32,
    #[prost(message, repeated, tag = "8")]
    labels: Vec<Label>,
}

/// An entry of a map. Both parts share the buffer of the response.
#[derive(Message)]
struct Label {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

/// Groups sandboxes and containers by the UID of their pod. Those without one belong to other programs.
pub(super) fn by_pod(sandboxes: Sandboxes, containers: Containers) -> BTreeMap<String, PodSummary> {
    let mut pods = BTreeMap::new();
    for Sandbox { id, state, labels } in sandboxes.items {
        if let Some(pod) = pod_of(&mut pods, &labels) {
            pod.sandboxes
                .insert(id, state == i32::from(cri::PodSandboxState::SandboxReady));
        }
    }
    for Container { id, state, labels } in containers.items {
        if let Some(pod) = pod_of(&mut pods, &labels) {
            pod.containers.insert(id, convert::container_state(state));
        }
    }
    pods
}

fn pod_of<'a>(pods: &'a mut BTreeMap<String, PodSummary>, labels: &[Label]) -> Option<&'a mut PodSummary> {
    let get = |key: &str| {
        let label = labels.iter().find(|label| label.key == key)?;
        Some(String::from_utf8_lossy(&label.value).into_owned())
    };
    let uid = get(label::POD_UID).filter(|uid| !uid.is_empty())?;
    Some(pods.entry(uid).or_insert_with(|| PodSummary {
        namespace: get(label::POD_NAMESPACE).unwrap_or_default(),
        name: get(label::POD_NAME).unwrap_or_default(),
        ..PodSummary::default()
    }))
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, Message, PodSummary, by_pod, cri, label};
    use nodeagent_core::ContainerState;

    fn trimmed<T: Message + Default>(whole: &impl Message) -> T {
        T::decode(whole.encode_to_vec().as_slice()).expect("the same fields")
    }

    #[test]
    fn the_fields_have_the_numbers_of_the_generated_types() {
        let labels = [
            (label::POD_UID, "u"),
            (label::POD_NAMESPACE, "n"),
            (label::POD_NAME, "p"),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let items = vec![
            cri::PodSandbox {
                id: "s".to_owned(),
                state: cri::PodSandboxState::SandboxNotready.into(),
                labels: labels.clone().into(),
                ..Default::default()
            },
            cri::PodSandbox {
                id: "foreign".to_owned(),
                annotations: labels.clone().into(),
                ..Default::default()
            },
        ];
        let containers = vec![cri::Container {
            id: "c".to_owned(),
            state: cri::ContainerState::ContainerExited.into(),
            labels: labels.into(),
            ..Default::default()
        }];
        let pod = PodSummary {
            namespace: "n".to_owned(),
            name: "p".to_owned(),
            sandboxes: [("s".to_owned(), false)].into(),
            containers: [("c".to_owned(), ContainerState::Exited)].into(),
        };
        let found = by_pod(
            trimmed(&cri::ListPodSandboxResponse { items }),
            trimmed(&cri::ListContainersResponse { containers }),
        );
        assert_eq!(found, BTreeMap::from([("u".to_owned(), pod)]));
    }
}
