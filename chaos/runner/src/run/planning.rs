//! Turns the flags of a run into its plan.

use crate::cli::Run;
use crate::cluster::Cluster;
use crate::say;
use anyhow::Context as _;
use chaos_engine::{Draw, Kind, Layout, Overlap, Plan, Tempo, Timings};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use kuberules::built_in::{self, Disabled, Part};
use std::time::Duration;
use support::Random;
use trireme_host::{files, requests};

/// The default length of a run with Trireme's timings.
const DURATION: Duration = Duration::from_mins(10);

/// Returns the cluster's timings. A node isn't lost before its Lease has expired, whatever the servers' grace period.
pub async fn timings(cluster: &dyn Cluster) -> anyhow::Result<Timings> {
    let mut timings = cluster
        .timings()
        .context("failed to read the cluster's timings")?;
    let client = cluster.access()?.client;
    // A dry run needs no API, and any other is refused without it.
    let Ok(system) = requests::bounded(Api::<Namespace>::all(client.clone()).get(built_in::NAMESPACE)).await
    else {
        return Ok(timings);
    };
    let is_off =
        Disabled::from_namespace(&system.metadata).is_ok_and(|parts| parts.contains(Part::ServiceFailover));
    timings.service_failover = !is_off;
    let leases: Api<Lease> = Api::namespaced(client, "kube-node-lease");
    for node in cluster.inventory().nodes() {
        let Ok(lease) = requests::bounded(leases.get_opt(&node.name)).await else {
            break;
        };
        let seconds = lease
            .and_then(|lease| lease.spec?.lease_duration_seconds)
            .unwrap_or(0);
        timings.detection = timings
            .detection
            .max(Duration::from_secs(seconds.unsigned_abs().into()));
    }
    Ok(timings)
}

/// Returns the plan and a short description of its source: the scenario file or the seed.
pub fn plan(options: &Run, layout: &Layout, timings: Timings) -> anyhow::Result<(Plan, String)> {
    if let Some(file) = &options.scenario {
        let plan = Plan::from_scenario(files::read(file)?.as_bytes(), options.duration, layout);
        let plan = plan.with_context(|| format!("in {}", file.display()))?;
        return Ok((plan, format!("scenario {}", file.display())));
    }
    let mut kinds = options.faults.clone();
    let targets = &options.targets;
    if kinds.is_empty() {
        for kind in Kind::ALL.into_iter().filter(|kind| kind.is_usual()) {
            match kind.check(layout, targets) {
                Ok(()) => kinds.push(kind),
                Err(reason) if targets.is_empty() && kind != Kind::Dns => say(&reason.to_string()),
                Err(_) => {}
            }
        }
    }
    for target in targets {
        let checked = kinds.iter().chain(kinds.is_empty().then_some(&Kind::Kill));
        let checked = checked.map(|kind| kind.check(layout, std::slice::from_ref(target)));
        checked
            .reduce(Result::or)
            .transpose()
            .with_context(|| format!("no fault can hit {target}"))?;
    }
    let names: Vec<String> = kinds.iter().map(Kind::to_string).collect();
    let overlap = if options.no_overlap {
        Overlap::Never
    } else {
        Overlap::Pairs
    };
    // There must be room for a fault that outlasts the eviction.
    let usual_duration = DURATION + 2 * timings.eviction().saturating_sub(Timings::TRIREME.eviction());
    let draw = Draw {
        seed: options
            .seed
            .unwrap_or_else(|| Random::from_os().below(1..1_000_000)),
        duration: options.duration.unwrap_or(usual_duration),
        kinds,
        targets: targets.clone(),
        tempo: Tempo {
            overlap,
            timings,
            ..Tempo::USUAL
        },
    };
    let mut flags = format!("--seed {} --faults {}", draw.seed, names.join(","));
    flags.extend(targets.iter().map(|target| format!(" --target '{target}'")));
    flags.extend(options.no_overlap.then_some(" --no-overlap"));
    let plan = Plan::from_seed(&draw, layout)?;
    let eviction = timings.eviction();
    if eviction > draw.tempo.lasts.end && plan.returns_nodes_within(eviction) {
        say(&format!(
            "no fault of this run outlasts the {} s after which a lost node's pods are replaced",
            eviction.as_secs()
        ));
    }
    Ok((plan, flags))
}
