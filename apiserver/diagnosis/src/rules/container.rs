//! Why a container doesn't run. The reasons are those of the kubelet (`pkg/kubelet/container/sync_result.go`,
//! `pkg/kubelet/images/types.go`, 1.36).

use super::{images, last_words, service};
use crate::context::{Context, GRACE_PERIOD, holds, metadata};
use crate::finding::Finding;
use crate::kind;
use crate::references::claims;
use crate::report::{Log, Reference};
use crate::words::{Meaning, count, explain, list, meaning, scalar, span};
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::{Container, ContainerStatus, Pod, Probe};
use std::path::Path;

/// A container that has run for this many seconds has recovered.
/// The kubelet resets its back-off after the same time.
const RECOVERY_PERIOD: i64 = 600;
/// The reasons of Events about volumes that keep a pod from getting a sandbox.
const VOLUME_FAILURES: [&str; 3] = ["FailedAttachVolume", "FailedMapVolume", "FailedMount"];
const FORBIDDEN_USER: &str = "runAsNonRoot forbids its user";
const NO_COMMAND: &str = "its command doesn't exist";
const NO_MOUNT: &str = "a volume can't be mounted";
const LOW_LIMIT: &str = "its memory limit is too low";

#[rustfmt::skip]
const PULLS: &[Meaning] = &[
    ("invalidimagename|invalid reference format|must be lowercase", "its name is invalid", "Correct the name. Repositories are written in lower case."),
    ("errimageneverpull", "its policy is Never", "Load the image into the node, or change imagePullPolicy."),
    ("no space left", "the node's disk is full", "Free space on the node."),
    ("x509|certificate|http response to https", "the node doesn't trust the registry",
        "Set the registry's CA as tls.ca_file in /etc/trireme/registries.yaml on each node, \
         or serve the registry over HTTPS."),
    ("dial tcp|no such host|timeout|deadline exceeded|connection refused|unreachable", "the registry can't be reached",
        "Check the registry's name, and the node's DNS and network. `trireme image load` needs no registry."),
    ("too many requests|toomanyrequests", "the registry limits requests", "Sign in with imagePullSecrets, or use a mirror."),
    ("unauthorized|forbidden|denied|authorization failed|no basic auth", "the registry denies access",
        "Check the repository's name. If it is private, add its credentials to imagePullSecrets, \
         or to /etc/trireme/registries.yaml on the node."),
    ("no match for platform|no matching manifest", "it isn't built for the node's platform", "Push the image for that platform, or select other nodes."),
    ("not found|manifest unknown", "the registry doesn't have it", "Correct the name or the tag, or push the image."),
];

#[rustfmt::skip]
pub(super) const STARTS: &[Meaning] = &[
    ("poststart", "its postStart hook fails", "Correct the hook. To see its output, run its command with kubectl exec in a pod without the hook."),
    ("couldn't find key|references non-existent", "a key of a ConfigMap or Secret is missing", "Add the key, or correct its name."),
    ("configmap \"", "a ConfigMap is missing", "Create the ConfigMap in the pod's namespace, or correct its name."),
    ("secret \"", "a Secret is missing", "Create the Secret in the pod's namespace, or correct its name."),
    ("runasnonroot|non-root policy", FORBIDDEN_USER, "Set runAsUser to a number other than 0, or use an image that has such a user."),
    ("exec format error", "its program is built for another platform", "Build the image for the node's architecture."),
    ("no space left on device", "a file system of its node is full", "Look for it with `df` and `df -i` on the node, also below /var/log/pods and /run. The kernel says the same when it runs out of cgroups, namespaces or mounts."),
    ("seccomp|apparmor", "its security profile can't be loaded", "Install the profile on the node, or correct its name."),
    ("hostpath", "its hostPath isn't what it expects", "Create the path on the node, or correct its path and type."),
    ("multi-attach", "its volume is attached to another node", "Stop the other pod, or use the strategy Recreate or a ReadWriteMany volume."),
    ("registered csi drivers", "its volume's CSI driver doesn't run on the node", "Install the driver, or repair its pod on that node."),
    ("mountvolume|attachvolume|failedmount|error mounting|subpath", NO_MOUNT, "Correct the volume or its mount, or repair its storage."),
    ("no ip addresses available|failed to allocate for range", "the node has no free pod address", "Run fewer pods on the node, or give it a larger range."),
    ("no runtime for|runtimeclass|runtime handler", "the node lacks its runtime", "Configure the handler of its RuntimeClass, or remove runtimeClassName."),
    ("networknotready|setup network|cni ", "the node's pod network doesn't work", "Repair the network plugin; run `trireme doctor` on the node."),
    ("oom-killed|memory limit too low|cannot allocate memory", LOW_LIMIT, "Raise resources.limits.memory. The runtime itself needs a few Mi for the start."),
    ("failedcreatepodsandbox", "the node can't create its sandbox", "Check the pod's sysctls and limits, and run `trireme doctor` on the node."),
    ("executable file not found|no such file or directory|no command specified", NO_COMMAND, "Check the container's command against its image."),
    ("permission denied|is a directory", "its command isn't executable", "Check the file's permissions, and the container's user."),
];

#[rustfmt::skip]
pub(super) const PROBES: &[Meaning] = &[
    ("connection refused", "nothing listens on its port", "Correct the probe's port, let the program listen on all addresses, or give it more time with a startup probe."),
    ("statuscode: 404", "its path doesn't exist", "Correct the probe's port or path."),
    ("statuscode: 401|statuscode: 403", "its path demands credentials", "Probe a path that is open, or set httpHeaders."),
    ("statuscode: 400|http response to https|malformed http|tls handshake", "the program doesn't accept the request",
        "Correct the probe's scheme (HTTP or HTTPS), or set the Host header that the program expects."),
    ("statuscode: 5", "the program reports an error", "Read in its log what it lacks, such as a database."),
    ("executable file not found|command not found|: not found", "its command isn't in the image", "Use a command that the image has, with each argument as an item of its own, or an httpGet probe."),
    ("timeout|timed out|deadline exceeded", "it times out", "Raise timeoutSeconds, or give the container more CPU."),
];

pub(super) fn examine(
    context: &Context<'_>,
    pod: &Value,
    container: Container<'_>,
    status: ContainerStatus<'_>,
) -> Option<Finding> {
    let waiting = status.state().waiting();
    let finding = match waiting.reason() {
        "ErrImagePull"
        | "ImagePullBackOff"
        | "ErrImageNeverPull"
        | "InvalidImageName"
        | "ImageInspectError"
        | "RegistryUnavailable" => pull(context, pod, container, waiting.reason(), waiting.message()),
        reason if reason.ends_with("Error") => start(pod, container, reason, waiting.message()),
        _ => crash(context, pod, container, status)?,
    };
    Some(finding.part(container.name()))
}

fn start(pod: &Value, container: Container<'_>, reason: &str, message: &str) -> Finding {
    let opening = format!("Container {} can't be started", container.name());
    let inherited = Pod::new(pod).spec().security_context().run_as_user();
    let is_root = container.security_context().run_as_user().or(inherited) == Some(0);
    // The node's message may blame the image, whose user doesn't matter then.
    if is_root && means(message, FORBIDDEN_USER) {
        return Finding::failing(
            "start",
            &format!("{opening}: {FORBIDDEN_USER}."),
            "Set runAsUser to a number other than 0, or remove runAsNonRoot.",
        )
        .evidence("It has both runAsNonRoot: true and runAsUser: 0");
    }
    let text = format!("{reason}: {message}");
    if let Some((why, remedy)) = wrong_mount(container, &text) {
        return Finding::failing("start", &format!("{opening}: {why}."), remedy).evidence(&text);
    }
    let otherwise = "Check the container's command, mounts and settings against its image.";
    let (cause, remedy) = explain(&opening, STARTS, &text, otherwise);
    let mistake = means(&text, NO_COMMAND)
        .then(|| lost_command(container))
        .flatten();
    Finding::failing("start", &cause, mistake.as_deref().unwrap_or(remedy))
        .evidence(&text)
        .all_evidence(low_limit(container, &text))
}

/// Names the volume that makes the runtime fail, and returns the remedy. The runtime names only the mount
/// that it was making, which may be one of its own, such as `/etc/hosts`.
fn wrong_mount(container: Container<'_>, message: &str) -> Option<(String, &'static str)> {
    let mounts = || container.volume_mounts().iter();
    let is_read_only = message.to_lowercase().contains("read-only file system");
    if (is_read_only || means(message, NO_MOUNT) || means(message, NO_COMMAND))
        && let Some(root) = mounts().find(|mount| mount.mount_path() == "/")
    {
        return Some((
            format!("the volume {} at / hides all files of its image", root.name()),
            "Set its mountPath to a directory of its own, or mount one file with subPath.",
        ));
    }
    let (_, rest) = message.split_once("to rootfs at ")?;
    let target = Path::new(rest.split('"').nth(1)?.trim_end_matches('\\'));
    // On a read-only file system, the runtime fails to create the mount point in the enclosing volume.
    let mount = mounts()
        .filter(|mount| target.starts_with(mount.mount_path()))
        .filter(|mount| (target == Path::new(mount.mount_path())) != is_read_only)
        .max_by_key(|mount| mount.mount_path().len())?;
    let place = format!("the volume {} at {}", mount.name(), mount.mount_path());
    Some(if is_read_only {
        (
            format!(
                "{place} is read-only, so {} can't be mounted inside it",
                target.display()
            ),
            "Mount that volume at a directory of its own, or mount its files with subPath.",
        )
    } else {
        (
            format!("{place} can't be mounted"),
            "Check its mountPath and subPath. A file can't replace a directory, nor a directory a file.",
        )
    })
}

/// Returns the remedy if the spec shows why the container's command isn't found.
fn lost_command(container: Container<'_>) -> Option<String> {
    let program = container.command().iter().chain(container.args()).next()?;
    if program.contains(' ') {
        return Some("Make each argument an item of its own, or run the line with `sh -c`.".to_owned());
    }
    if program.starts_with('-') {
        return Some(
            "Name the program before its flags: command replaces the image's ENTRYPOINT, and args its CMD."
                .to_owned(),
        );
    }
    let mut paths = container.volume_mounts().iter().map(|mount| mount.mount_path());
    let path = paths.find(|path| program.starts_with(&format!("{}/", path.trim_end_matches('/'))))?;
    Some(format!(
        "The volume at {path} hides the image's files there. Mount it elsewhere, or mount one file with subPath."
    ))
}

/// Describes a probe that is sent to the node, or whose port the container doesn't declare.
pub(super) fn misdirected(pod: &Value, container: Container<'_>, probe: Probe<'_>) -> Option<String> {
    let port = probe.http_get().port().or(probe.tcp_socket().port())?;
    let is_loopback = [probe.http_get().host(), probe.tcp_socket().host()]
        .into_iter()
        .any(|host| matches!(host, "localhost" | "127.0.0.1" | "::1"));
    if is_loopback && !Pod::new(pod).spec().host_network() {
        return Some(
            "The probe's host is the node's loopback address, not the pod's. Remove host".to_owned(),
        );
    }
    let declared: Vec<_> = container.ports().iter().map(|one| one.container_port()).collect();
    match service::number(port, pod) {
        None => Some(format!(
            "The probe uses the port {}, but no port has that name",
            scalar(port)
        )),
        Some(port) => (!declared.is_empty() && !declared.contains(&port)).then(|| {
            format!(
                "The probe uses port {port}, but the container declares {}",
                list(declared)
            )
        }),
    }
}

/// Describes the settings that often make a program exit.
fn obstacles(pod: &Value, container: Container<'_>) -> impl Iterator<Item = String> {
    let spec = Pod::new(pod).spec();
    let ports = |one: Container<'_>| {
        one.ports()
            .iter()
            .take(16)
            .map(|port| format!("{}/{}", port.container_port(), port.protocol()))
            .collect::<Vec<_>>()
    };
    let own = ports(container);
    let mut others = spec
        .containers()
        .iter()
        .filter(|other| other.name() != container.name());
    let clash = others.find_map(|other| {
        let port = ports(other).into_iter().find(|port| own.contains(port))?;
        Some(format!(
            "Container {} has the port {port} too, and only one in a pod can listen there",
            other.name()
        ))
    });
    let words: Vec<_> = container
        .command()
        .iter()
        .chain(container.args())
        .take(4)
        .collect();
    let split = match words[..] {
        [shell, "-c", script, _] if shell.ends_with("sh") && !script.contains([' ', '$']) => Some(format!(
            "Its shell runs only `{script}`: the whole script must be one item after -c"
        )),
        _ => None,
    };
    let read_only = (container.security_context().read_only_root_filesystem() == Some(true))
        .then(|| "It has readOnlyRootFilesystem, so it can write only to volumes".to_owned());
    [clash, split, read_only].into_iter().flatten()
}

fn means(message: &str, why: &str) -> bool {
    meaning(STARTS, message).is_some_and(|(found, _)| found == why)
}

/// Describes the container's memory limit, if `message` says that a start has failed for lack of memory.
pub(super) fn low_limit(container: Container<'_>, message: &str) -> Option<String> {
    let limit = scalar(container.resources().limits().get("memory")?);
    let unit = if limit.ends_with('m') {
        ", and m is a thousandth of a byte"
    } else {
        ""
    };
    means(message, LOW_LIMIT).then(|| {
        format!(
            "The memory limit of container {} is {limit}{unit}",
            container.name()
        )
    })
}

fn pull(
    context: &Context<'_>,
    pod: &Value,
    container: Container<'_>,
    reason: &str,
    message: &str,
) -> Finding {
    let image = container.image();
    let events = context.events(pod);
    let mut messages = events.iter().map(|event| event.message.as_str());
    let reported = messages.find(|text| text.starts_with("Failed to pull") && text.contains(image));
    let mut error = reported
        .filter(|_| reason == "ImagePullBackOff")
        .unwrap_or(message);
    // Each layer of the runtime repeats the image's name before the reason.
    let layers = ["ailed to ", "rpc error", "Back-off", "ErrImagePull"];
    while let Some((_, rest)) = error
        .split_once(": ")
        .filter(|(layer, _)| layers.iter().any(|known| layer.contains(known)))
    {
        error = rest;
    }
    // The image's name may contain any word.
    let unquoted: String = error.split('"').step_by(2).collect();
    let words = unquoted.split(' ').filter(|word| !word.contains('/'));
    let text = words.chain([reason]).collect::<Vec<_>>().join(" ");
    let (cause, remedy) = explain(
        &format!("The image {image} can't be pulled"),
        PULLS,
        &text,
        "Check the image's name, and that the node can reach its registry.",
    );
    let finding = match images::explain(context, pod, container) {
        Some((fact, first)) => {
            Finding::failing("pull", &format!("{cause} {fact}"), &format!("{first} {remedy}"))
        }
        None => Finding::failing("pull", &cause, remedy),
    };
    finding.evidence(error)
}

fn crash(
    context: &Context<'_>,
    pod: &Value,
    container: Container<'_>,
    status: ContainerStatus<'_>,
) -> Option<Finding> {
    let state = status.state();
    let end = state
        .terminated()
        .present()
        .or(status.last_state().terminated().present())?;
    let spec = Pod::new(pod).spec();
    let name = container.name();
    let backs_off = state.waiting().reason() == "CrashLoopBackOff";
    let is_oom = end.reason() == "OOMKilled";
    let is_init = spec.init_containers().iter().any(|init| init.name() == name) && !container.is_sidecar();
    let runs_once = matches!(spec.restart_policy(), "Never" | "OnFailure");
    let may_end = is_init || runs_once || matches!(container.restart_policy(), Some("Never" | "OnFailure"));
    // The node stops a sidecar when the pod's work is done.
    let was_stopped = container.is_sidecar() && runs_once && status.restart_count() == 0;
    if !is_oom && !backs_off && (was_stopped || (end.exit_code() == 0 && may_end)) {
        return None;
    }
    let events = context.events(pod);
    let ended = context.since(end.finished_at());
    let recent = || {
        events
            .iter()
            .filter(|event| event.age <= ended.unwrap_or(0) + 4 * GRACE_PERIOD)
    };
    let subject = if container.is_sidecar() {
        "Init container"
    } else {
        "Container"
    };
    let killing = format!("{subject} {name} failed ");
    let probe = recent().find_map(|event| event.message.strip_prefix(&killing)?.split(' ').next());
    // A single restart is no crash loop, and neither are those that follow reboots of the node.
    let ran = context
        .since(end.started_at())
        .zip(ended)
        .map_or(0, |(start, end)| start - end);
    let is_isolated =
        status.restart_count() < 2 || ran > RECOVERY_PERIOD || end.reason().ends_with("Unknown");
    let running = context.since(state.running().started_at());
    if running.is_some_and(|running| running > RECOVERY_PERIOD || (is_isolated && !is_oom && probe.is_none()))
    {
        return None;
    }

    if state.terminated().is_set()
        && let Some(failure) = events.iter().find(|event| {
            matches!(event.reason.as_str(), "FailedKillPod" | "FailedCreatePodSandBox")
                && ended.is_some_and(|ended| event.age < ended)
        })
        && Pod::new(pod).status().phase() != "Failed"
    {
        let cause = format!("Container {name} can't restart, because its node fails to replace the sandbox.");
        let remedy = "Repair the runtime or network plugin that the error names. The node keeps trying.";
        return Some(Finding::failing("start", &cause, remedy).evidence(&failure.message));
    }

    // A container that its node has lost has no time of its end.
    if running.is_none()
        && !holds(pod, "PodReadyToStartContainers")
        && Pod::new(pod).status().phase() != "Failed"
        && let Some(failure) = events.iter().find(|event| {
            VOLUME_FAILURES.contains(&event.reason.as_str()) && ended.is_none_or(|ended| event.age < ended)
        })
    {
        let text = format!("{}: {}", failure.reason, failure.message);
        let opening = format!("Container {name} can't restart");
        let (cause, remedy) = explain(&opening, STARTS, &text, "Repair the volume's storage.");
        return Some(
            Finding::failing("start", &cause, remedy)
                .evidence(&text)
                .suspect(claims(pod)),
        );
    }

    let when = ended.map_or_else(String::new, |ended| format!(", {} ago", span(ended)));
    let mut explains_exit = false;
    let mut finding = if is_oom {
        out_of_memory(container, end.exit_code(), &when)
    } else if matches!(end.reason(), "StartError" | "ContainerCannotRun") {
        return Some(start(pod, container, end.reason(), end.message()));
    } else if let Some(hook) = recent()
        .find(|event| event.reason == "FailedPostStartHook" && container.lifecycle().post_start().is_set())
    {
        start(pod, container, &hook.reason, &hook.message)
    } else if let Some(probe) = probe {
        let failure = events
            .iter()
            .find(|event| event.message.to_lowercase().starts_with(probe));
        let failure = failure.map_or("", |event| &event.message);
        let (cause, remedy) = explain(
            &format!("Container {name} is restarted because its {probe} probe fails"),
            PROBES,
            failure,
            "Correct the probe's port, path or command, or give the program more time.",
        );
        let probe = if probe == "startup" {
            container.startup_probe()
        } else {
            container.liveness_probe()
        };
        Finding::failing("crash", &cause, remedy)
            .evidence(failure)
            .all_evidence(misdirected(pod, container, probe))
    } else if end.reason().ends_with("Unknown") {
        // The node makes the exit code up.
        Finding::failing(
            "crash",
            &format!("Container {name} was lost{when}, as when its machine restarts or is replaced."),
            "If it doesn't run again, look at the pod's Events and its node.",
        )
        .evidence(end.message())
    } else {
        let role = if is_init { "Init container" } else { "Container" };
        let cause = format!("{role} {name} exited with code {}{when}.", end.exit_code());
        let known = meaning(STARTS, end.message()).filter(|_| end.exit_code() > 125);
        let is_error = !matches!(end.exit_code(), 0 | 137 | 139 | 143);
        let explained = last_words::remedy(pod, container, end.message()).filter(|_| is_error);
        explains_exit = is_error && explained.is_none();
        let otherwise = known.map_or(after_exit(end.exit_code()), |(_, remedy)| remedy);
        let account = kind::SERVICE_ACCOUNT.named(metadata(pod).namespace(), spec.service_account_name());
        // Unrelated pods share the default account.
        Finding::failing("crash", &cause, explained.as_deref().unwrap_or(otherwise))
            .evidence(end.message())
            .all_evidence(obstacles(pod, container))
            .suspect(Some(account).filter(|account| !matches!(account.name.as_str(), "" | "default")))
    };
    finding.problem.log = Some(Log {
        pod: Reference::to(pod),
        container: name.to_owned(),
        previous: !state.terminated().is_set(),
        explains_exit,
    });
    let next = match running {
        Some(_) => "; it is running again",
        None if backs_off => "; it waits for the next",
        None => "",
    };
    // A crash loop goes on until a run lasts longer than the one before.
    let may_have_recovered = running.is_some_and(|running| is_isolated || running > ran);
    Some(
        finding
            .evidence(&(count(status.restart_count(), "restart") + next))
            .warning_if(may_have_recovered && status.ready()),
    )
}

fn out_of_memory(container: Container<'_>, code: i64, when: &str) -> Finding {
    let cause = format!(
        "Container {} ran out of memory and was killed{when}.",
        container.name()
    );
    match container.resources().limits().get("memory").map(scalar) {
        Some(limit) => Finding::failing(
            "oom",
            &cause,
            &format!("Raise resources.limits.memory above {limit}, or make the program use less."),
        )
        .evidence(&format!(
            "OOMKilled, exit code {code}; its memory limit is {limit}"
        )),
        None => Finding::failing(
            "oom",
            &cause,
            "Set resources.requests.memory to what it needs, so that it gets a node with enough.",
        )
        .evidence(&format!(
            "OOMKilled, exit code {code}; it has no memory limit of its own"
        )),
    }
}

fn after_exit(code: i64) -> &'static str {
    match code {
        0 => {
            "The program ends by itself, but the pod expects it to keep running. Use a Job for work that ends."
        }
        126 => "The command isn't executable. Check its permissions and the image's platform.",
        127 => "A command wasn't found. Check the container's command against its image.",
        128 => "The command couldn't be started. Check it against the image.",
        137 => {
            "It was killed with SIGKILL. Look for too low a memory limit, a lack of memory on the node, or a failing probe."
        }
        139 => "The program crashed with a segmentation fault.",
        143 => "It was stopped with SIGTERM. Look for a failing probe, or for what else sends that signal.",
        _ => "Correct what its log complains about: its settings, or a service that it needs.",
    }
}
