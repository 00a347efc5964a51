//! Maps a pod's exec, attach, port-forward and log requests to paths of its node agent.

use super::Target;
use super::translation::{NODE_FEATURE, Translation};
use crate::backend::{Backend, Protocol, query_escape};
use crate::objects::fetch_core;
use crate::state::State;
use apiserver_core::request_info::{query_pairs, query_value, truthy};
use apiserver_core::{ApiError, FieldError, FieldPath, RequestInfo, tree};
use jsontree::Value;
use kuberules::status::is_terminal_phase;
use kubestream::remote_command::Streams;
use kubeview::core_v1::{Node, Pod, PodSpec};
use kubeview::{List, View};

const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// Returns the target of an exec, attach or port-forward request, and how to translate WebSockets
/// if the node needs it.
pub(super) async fn stream(
    state: &State,
    info: &RequestInfo,
    query: &str,
) -> Result<(Target, Option<Translation>), ApiError> {
    let pod = fetch_core(state, "pods", &info.namespace, &info.name).await?;
    let node = Pod::new(&pod).spec().node_name();
    if node.is_empty() {
        return Err(ApiError::bad_request(format!(
            "pod {} does not have a host assigned",
            info.name
        )));
    }
    let (path_and_query, translation) = match info.subresource.as_str() {
        "portforward" => (port_forward(info, query), Translation::PortForward),
        _ => remote_command(&pod, info, query)?,
    };
    let node = fetch_core(state, "nodes", "", node).await?;
    let target = Target {
        backend: Backend::for_node(&node)?,
        path_and_query,
    };
    let features = Node::new(&node).status().declared_features();
    let has_websockets = features.iter().any(|feature| feature == NODE_FEATURE);
    Ok((target, (!has_websockets).then_some(translation)))
}

fn port_forward(info: &RequestInfo, query: &str) -> String {
    let ports: Vec<String> = query_pairs(query)
        .filter(|(key, _)| key == "ports")
        .map(|(_, ports)| format!("port={}", encode(&ports)))
        .collect();
    let namespace = encode(&info.namespace);
    let name = encode(&info.name);
    join_query(&format!("/portForward/{namespace}/{name}"), &ports)
}

fn remote_command(pod: &Value, info: &RequestInfo, query: &str) -> Result<(String, Translation), ApiError> {
    let namespace = encode(&info.namespace);
    let name = encode(&info.name);
    let phase = Pod::new(pod).status().phase();
    if is_terminal_phase(phase) {
        let doing = if info.subresource == "exec" {
            "exec into"
        } else {
            "attach to"
        };
        return Err(ApiError::bad_request(format!(
            "cannot {doing} a container in a completed pod; current phase is {phase}"
        )));
    }
    let container = container(pod, query)?;
    let streams = Streams {
        stdin: flag(query, "stdin"),
        stdout: flag(query, "stdout"),
        // With a terminal there is no separate stderr.
        stderr: flag(query, "stderr") && !flag(query, "tty"),
        tty: flag(query, "tty"),
    };
    let params = [
        (streams.stdin, "input=1"),
        (streams.stdout, "output=1"),
        (streams.stderr, "error=1"),
        (streams.tty, "tty=1"),
    ];
    let wanted = params.into_iter().filter(|(wanted, _)| *wanted);
    let mut params: Vec<String> = wanted.map(|(_, param)| param.to_owned()).collect();
    if !(streams.stdin || streams.stdout || streams.stderr) {
        return Err(ApiError::bad_request(
            "you must specify at least 1 of stdin, stdout, stderr",
        ));
    }
    if info.subresource == "exec" {
        let command: Vec<String> = query_pairs(query)
            .filter(|(key, _)| key == "command")
            .map(|(_, word)| format!("command={}", query_escape(&word)))
            .collect();
        if command.is_empty() {
            return Err(ApiError::bad_request(
                "you must specify at least one command for the container",
            ));
        }
        params.extend(command);
    }
    let path = join_query(
        &format!("/{}/{namespace}/{name}/{}", info.subresource, encode(&container)),
        &params,
    );
    Ok((path, Translation::RemoteCommand(streams)))
}

fn flag(query: &str, name: &str) -> bool {
    query_value(query, name).is_some_and(|value| truthy(&value))
}

/// Returns the target of a log request, or `None` for an unscheduled pod.
pub(super) async fn log(state: &State, info: &RequestInfo, query: &str) -> Result<Option<Target>, ApiError> {
    let pod = fetch_core(state, "pods", &info.namespace, &info.name).await?;
    let mut params = Vec::new();
    let mut errors = Vec::new();
    for (key, value) in query_pairs(query) {
        match key.as_str() {
            "follow" | "previous" | "timestamps" if truthy(&value) => params.push(format!("{key}=true")),
            "tailLines" | "sinceSeconds" | "limitBytes" => {
                let (lowest, rule) = match key.as_str() {
                    "tailLines" => (0, "must be greater than or equal to 0"),
                    _ => (1, "must be greater than 0"),
                };
                match value.parse::<i64>() {
                    Ok(number) if number >= lowest => params.push(format!("{key}={number}")),
                    Ok(number) => errors.push(FieldError::invalid(&FieldPath::new(&key), number, rule)),
                    Err(_) => return Err(ApiError::bad_request(format!("{key}: {value:?} is not a number"))),
                }
            }
            "sinceTime" | "stream" => params.push(format!("{key}={}", encode(&value))),
            _ => {}
        }
    }
    if params.iter().any(|param| param.starts_with("sinceSeconds="))
        && params.iter().any(|param| param.starts_with("sinceTime="))
    {
        let path = FieldPath::new("sinceSeconds");
        errors.push(FieldError::forbidden(
            &path,
            "at most one of `sinceTime` or `sinceSeconds` may be specified",
        ));
    }
    if !errors.is_empty() {
        return Err(ApiError::invalid("", "PodLogOptions", &info.name, &errors));
    }
    let container = container(&pod, query)?;
    let node = Pod::new(&pod).spec().node_name();
    if node.is_empty() {
        return Ok(None);
    }
    let path = format!(
        "/containerLogs/{}/{}/{}",
        encode(&info.namespace),
        encode(&info.name),
        encode(&container)
    );
    let mut backend = Backend::for_node(&fetch_core(state, "nodes", "", node).await?)?;
    if flag(query, "insecureSkipTLSVerifyBackend") {
        backend.protocol = Protocol::UnverifiedAgent;
    }
    Ok(Some(Target {
        backend,
        path_and_query: join_query(&path, &params),
    }))
}

/// Returns the container named in the query, or else the pod's only container or its default container.
fn container(pod: &Value, query: &str) -> Result<String, ApiError> {
    let pod_name = tree::name(pod);
    let named = |field| -> Vec<&str> {
        let containers: List<'_, kubeview::core_v1::Container<'_>> = Pod::new(pod).spec().get_as(field);
        containers.iter().map(|container| container.name()).collect()
    };
    let containers = named(PodSpec::CONTAINERS);
    let all = PodSpec::CONTAINER_LISTS;
    let all = all.map(named).concat();
    let requested = query_value(query, "container").unwrap_or_default();
    if requested.is_empty() {
        if let [only] = containers.as_slice() {
            return Ok((*only).to_owned());
        }
        if let Some(default) =
            tree::annotation(pod, DEFAULT_CONTAINER).filter(|name| containers.contains(name))
        {
            return Ok(default.to_owned());
        }
        return Err(ApiError::bad_request(format!(
            "a container name must be specified for pod {pod_name}, choose one of: [{}]",
            all.join(" ")
        )));
    }
    if all.contains(&requested.as_str()) {
        Ok(requested)
    } else {
        Err(ApiError::bad_request(format!(
            "container {requested} is not valid for pod {pod_name}"
        )))
    }
}

fn encode(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

fn join_query(path: &str, params: &[String]) -> String {
    if params.is_empty() {
        path.to_owned()
    } else {
        format!("{path}?{}", params.join("&"))
    }
}

#[cfg(test)]
mod tests {
    use super::container;
    use jsontree::json;

    #[test]
    fn a_container_must_be_named_when_there_are_several() {
        let one = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "a"}]}});
        assert_eq!(container(&one, "").expect("the only one"), "a");
        let two = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "a"}, {"name": "b"}],
            "initContainers": [{"name": "i"}]}});
        assert_eq!(
            container(&two, "").expect_err("ambiguous").message,
            "a container name must be specified for pod p, choose one of: [i a b]"
        );
        assert_eq!(container(&two, "container=b").expect("named"), "b");
        assert!(container(&two, "container=c").is_err());
    }
}
