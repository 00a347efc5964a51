//! Lets a filter name a module by its component, whichever of the component's crates holds it.

/// The components that consist of several crates. A part's crate is called `COMPONENT_PART`.
const PARTS: [(&str, &str); 3] = [
    (
        "controllers",
        "access network nodes resources runtime storage workloads",
    ),
    ("nodeagent_server", "host network pods runtime"),
    (
        "trireme",
        "backup client config host kubeadm local machines roles",
    ),
];

/// Repeats each directive for a component's module for the component's parts.
/// The given directives come last, and so take precedence.
pub(super) fn widen(filter: &str) -> String {
    let mut directives = Vec::new();
    for (component, module) in filter
        .split(',')
        .filter_map(|directive| directive.split_once("::"))
    {
        if let Some((_, parts)) = PARTS.iter().find(|(name, _)| *name == component) {
            directives.extend(
                parts
                    .split(' ')
                    .map(|part| format!("{component}_{part}::{module}")),
            );
        }
    }
    directives.extend(filter.split(',').map(str::to_owned));
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};

    #[test]
    fn a_module_is_selected_by_the_name_of_its_component() {
        let filter = super::widen(
            "info,controllers_nodes::runner=warn,nodeagent_server::pod::worker=debug,controllers::runner=off",
        );
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter).finish();
        tracing::subscriber::with_default(subscriber, || {
            assert!(enabled!(target: "nodeagent_server_pods::pod::worker", Level::DEBUG));
            assert!(!enabled!(target: "nodeagent_server_pods::pod::manager", Level::DEBUG));
            assert!(!enabled!(target: "controllers_runtime::runner", Level::ERROR));
            assert!(enabled!(target: "controllers_nodes::runner", Level::WARN));
        });
    }
}
