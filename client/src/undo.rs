//! `trireme undo`: writes earlier states of objects again, as the user of the kubeconfig.
//!
//! Invariants:
//! - It only creates and updates. It deletes nothing, and refuses an update that makes the cluster destroy data.
//! - It writes only what the preview showed. An object that has changed since then is left alone.
//! - Every write is an ordinary request, so RBAC, admission and the audit log apply.

mod access;
mod cascade;
mod case;
mod claims;
mod hazards;
mod helm;
mod incarnation;
mod managers;
mod manifest;
mod plan;
mod preview;
mod programs;
mod revert;
mod stateful_set;
mod step;
mod survey;
mod target;
mod volumes;
mod writer;

use crate::cluster::{Cluster, Connection};
use crate::confirmation::confirm;
use crate::history::catalog::Catalog;
use crate::history::{self, words};
use crate::subject::{self, Subject, text};
use anyhow::{anyhow, ensure};
use clap::Args;
use jiff::Timestamp;
use plan::Plan;
use std::process::ExitCode;
use std::time::Duration;
use target::Target;
use trireme_host::output::{explain, printable};
use trireme_host::requests as api;

const INCOMPLETE: u8 = 6;
/// How long the API server may take to serve a CRD.
const CRD_ESTABLISHED_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
#[command(
    after_help = "Without --to or --change, it undoes the object's last change. It never deletes anything. With \
                  --to, what running programs have written and what would widen access return only if you name \
                  them. Exits with 0 if everything is restored, 6 if \
                  something is refused or can't be restored, and 1 if a write failed."
)]
pub struct Undo {
    /// An object, as for `kubectl get`: `deploy/web`, `namespace/shop`.
    /// With --to, a kind stands for all its objects
    #[arg(value_name = "KIND[/NAME]", required_unless_present = "change")]
    kind: Option<String>,
    /// Name of the object, unless it follows the kind after a slash
    name: Option<String>,
    /// Namespace [default: that of the context]
    #[arg(short, long)]
    namespace: Option<String>,
    /// Return to this time: a duration before now, such as 2h, or a time such as 2026-03-01T22:00:00Z
    #[arg(long, value_name = "TIME", value_parser = words::parse_time)]
    to: Option<Timestamp>,
    /// Undo the change with this number in `trireme history`, and keep later changes to other fields
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i64).range(1..i64::MAX),
          conflicts_with_all = ["kind", "to", "namespace"])]
    change: Option<i64>,
    /// Only show the preview
    #[arg(long)]
    dry_run: bool,
    /// Don't ask for a confirmation
    #[arg(short, long)]
    yes: bool,
}

pub async fn run(options: &Undo, cluster: &dyn Cluster) -> anyhow::Result<ExitCode> {
    let mut subject = Subject::parse(options.kind.as_deref(), options.name.as_deref())?;
    ensure!(
        options.change.is_some() || options.to.is_some() || !subject.name.is_empty(),
        "name an object, such as `deployment/web`, or give --to"
    );
    ensure!(
        options.to.is_none_or(|time| time <= Timestamp::now()),
        "--to is in the future"
    );
    let Connection {
        client, namespace, ..
    } = cluster.connect()?;
    let groups = subject::groups(&client).await?;
    let target = if let Some(revision) = options.change {
        Target::from_change(history::requests::change(&client, revision).await?)?
    } else {
        let given = options.namespace.clone().filter(|name| !name.is_empty());
        subject.namespace = given.unwrap_or(namespace);
        subject
            .resolve(&groups)
            .map_err(|error| anyhow!("{error}; if its CRD was deleted, undo that"))?;
        match options.to {
            Some(time) => Target::from_time(&subject, time)?,
            None => Target::from_last_change(&client, &subject).await?,
        }
    };
    println!("{}", target.headline());
    let catalog = Catalog::new(&groups);
    let plan = survey::plan(&client, &catalog, &target).await?;
    preview::lines(&plan)?.iter().for_each(|line| println!("{line}"));
    let mut resources = target
        .for_custom_resources()
        .filter(|_| plan.is_complete() || !plan.steps.is_empty());
    if resources.is_some() && !survey::was_deleted(&client, &target).await? {
        resources = None;
    }
    let mut is_complete = plan.is_complete();
    if resources.is_some() && !plan.steps.is_empty() {
        println!("Its custom resources get a preview of their own, once it is served again.");
    }
    if resources.is_none() || !plan.steps.is_empty() {
        is_complete &= write(&client, &catalog, &plan, options).await?;
    }
    if let Some(target) = resources.filter(|_| !options.dry_run || plan.steps.is_empty()) {
        is_complete &= return_resources(&client, &target, options).await?;
    }
    Ok(ExitCode::from(if is_complete { 0 } else { INCOMPLETE }))
}

/// Brings back the custom resources of a CRD, whose history can be read only while it is served.
/// Returns whether all are back.
async fn return_resources(client: &kube::Client, target: &Target, options: &Undo) -> anyhow::Result<bool> {
    let served = async || {
        let catalog = Catalog::new(&subject::groups(client).await?);
        let is_served = catalog
            .find(&target.scope.group, &target.scope.resource)
            .is_some();
        Ok(is_served
            .then_some(catalog)
            .ok_or_else(|| "the CRD isn't served".to_owned()))
    };
    let catalog = api::wait_for(CRD_ESTABLISHED_TIMEOUT, &served).await?;
    let plan = survey::plan(client, &catalog, target).await?;
    preview::lines(&plan)?.iter().for_each(|line| println!("{line}"));
    Ok(write(client, &catalog, &plan, options).await? && plan.is_complete())
}

/// Returns whether all that the preview has promised is back.
async fn write(
    client: &kube::Client,
    catalog: &Catalog,
    plan: &Plan,
    options: &Undo,
) -> anyhow::Result<bool> {
    if plan.steps.is_empty() {
        println!("There is nothing to write.");
        return Ok(true);
    }
    if options.dry_run {
        println!("This was a dry run: nothing was written.");
        return Ok(true);
    }
    if !options.yes {
        confirm("Write this?")?;
    }
    let mut missing = write_steps(client, catalog, plan).await?;
    missing.extend(volumes::await_return(client, plan).await);
    for what in &missing {
        eprintln!("{}", printable(&format!("failed to bring back {what}")));
    }
    Ok(missing.is_empty())
}

/// Returns what isn't back although its object was written.
async fn write_steps(client: &kube::Client, catalog: &Catalog, plan: &Plan) -> anyhow::Result<Vec<String>> {
    let mut failures = 0;
    let mut fail = |what: &str, error: anyhow::Error| {
        failures += 1;
        eprintln!(
            "{}",
            printable(&format!("failed to bring back {what}: {}", explain(&error)))
        );
    };
    let mut done = Vec::new();
    for step in &plan.steps {
        match writer::write(client, catalog, step).await {
            Ok(written) => {
                println!(
                    "{}",
                    printable(&format!("{} {}", step.label, written.remarks.join("; ")))
                );
                done.push((step, written));
            }
            Err(error) => {
                fail(&step.label, error);
                ensure!(
                    !step.is_prerequisite(),
                    "the rest needs it, and wasn't written; once the cause is gone, the same command goes on"
                );
            }
        }
    }
    for (step, written) in &mut done {
        match writer::adopt(client, catalog, step, written).await {
            Ok(gone) => gone.iter().for_each(|owner| {
                let owner = format!("{} {}", text(&owner["kind"]), text(&owner["name"]));
                println!(
                    "{}",
                    printable(&format!(
                        "{} is without its owner {owner}, which is gone",
                        step.label
                    ))
                );
            }),
            Err(error) => fail(&format!("the owners of {}", step.label), error),
        }
    }
    ensure!(
        failures == 0,
        "{failures} of {} writes failed; once their cause is gone, the same command tries them again",
        plan.steps.len()
    );
    Ok(done.into_iter().flat_map(|(_, written)| written.flaws).collect())
}
