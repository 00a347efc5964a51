//! Steps with `trireme why`, for the clusters of other tests.

use crate::world::{World, text, wait};

/// Waits until `trireme LINE` exits with `code` and prints all `texts`. Returns what it printed.
pub fn says(world: &World, line: &str, code: i32, texts: &[&str]) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    let mut said = String::new();
    let is_as_wanted = wait(|| {
        let output = world.trireme_command(&words).output().expect("trireme");
        said = format!(
            "{}{}{}",
            text(&output.stdout),
            text(&output.stderr),
            output.status
        );
        output.status.code() == Some(code) && texts.iter().all(|text| said.contains(text))
    });
    assert!(
        is_as_wanted,
        "`{line}` should exit with {code} and print {texts:?}:\n{said}"
    );
    said
}

/// The cluster must have the objects of `console/failures.yaml`.
pub fn explains_broken_workloads(world: &World) {
    let crash = [
        "FAILING Deployment shop/orders",
        "exited with code 3",
        "| starting version 2.4",
        "remedy:",
        "created deployment/orders",
    ];
    says(world, "why deploy/orders -n shop", 4, &crash);
    let healthy = ["no problems", "But the cluster or namespace shop has"];
    says(world, "why deployment web -n shop", 0, &healthy);
    says(world, "why -A -o json", 4, &[r#""rule": "unschedulable""#]);
    says(world, "why deploy/orders", 5, &["not found"]);
    says(world, "why -n shpo", 5, &["not found"]);
    says(world, "why orders", 1, &["doesn't have a resource type"]);
    says(world, "status", 0, &["Healthy", "Deployment shop/reports"]);

    // The context decides on the user and the namespace, although the administrator's keys are at hand.
    let kubectl = |line: &str| world.kubectl(&line.split(' ').collect::<Vec<_>>());
    kubectl("-n shop create rolebinding tenant --clusterrole=view --serviceaccount=shop:default");
    let token = kubectl("-n shop create token default");
    kubectl(&format!("config set-credentials tenant --token={}", token.trim()));
    kubectl(&format!(
        "config set-context tenant --user=tenant --namespace=shop --cluster=trireme-{}",
        world.profile
    ));
    says(
        world,
        "why --context tenant",
        4,
        &["shop/reports", "you lack the permission"],
    );
    says(world, "why --context tenant nodes", 1, &["forbidden"]);
}

/// The cluster must have the objects of `console/failures.yaml`.
/// A node reports a closed port after 30 s, so call this late.
pub fn explains_a_closed_port(world: &World) {
    let texts = ["FAILING Service till/till", "targetPort 8080", "it listens on "];
    says(world, "why deploy/till -n till", 4, &texts);
}
