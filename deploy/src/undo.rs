//! `trireme undo`: writes earlier states of objects again, as the user of the kubeconfig.
//!
//! Invariants:
//! - It only creates and updates. It deletes nothing.
//! - It writes only what the preview showed. An object that has changed since then is left alone.
//! - Every write is an ordinary request, so RBAC, admission and the audit log apply.

mod aim;
mod claims;
mod manifest;
mod plan;
mod preview;
mod revert;
mod survey;
mod writer;

use crate::history::catalog::Catalog;
use crate::history::{self, words};
use crate::subject::{self, Subject};
use aim::Aim;
use anyhow::{anyhow, bail, ensure};
use clap::Args;
use jiff::Timestamp;
use plan::Step;
use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;
use trireme_config::api;
use trireme_host::output::{explain, printable};
use trireme_machines::cli::Target;

const INCOMPLETE: u8 = 6;
/// How long the API server may take to serve a CRD.
const CRD_ESTABLISHED_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
#[command(
    mut_arg("kubeconfig", |flag| flag.help("Kubeconfig to use [default: that of kubectl, or else this machine's]")),
    after_help = "Without --to or --change, it undoes the object's last change. It never deletes anything. Exits with 0 \
                  if everything is restored, 6 if something can't be restored, and 1 if a write failed."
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
    #[command(flatten)]
    target: Target,
}

pub async fn run(options: &Undo) -> anyhow::Result<ExitCode> {
    let mut subject = Subject::parse(options.kind.as_deref(), options.name.as_deref())?;
    ensure!(
        options.change.is_some() || options.to.is_some() || !subject.name.is_empty(),
        "name an object, such as `deployment/web`, or give --to"
    );
    ensure!(
        options.to.is_none_or(|time| time <= Timestamp::now()),
        "--to is in the future"
    );
    let (client, default_namespace) = history::connect(&options.target)?;
    let groups = subject::groups(&client).await?;
    let aim = if let Some(revision) = options.change {
        Aim::of_change(history::requests::change(&client, revision).await?)?
    } else {
        let given = options.namespace.clone().filter(|name| !name.is_empty());
        subject.namespace = given.unwrap_or(default_namespace);
        subject
            .resolve(&groups)
            .map_err(|error| anyhow!("{error}; if its CRD was deleted, undo that"))?;
        match options.to {
            Some(time) => Aim::of_time(&subject, time)?,
            None => Aim::of_last_change(&client, &subject).await?,
        }
    };
    println!("{}", aim.headline());
    let catalog = Catalog::of(&groups);
    let plan = survey::plan(&client, &catalog, &aim).await?;
    preview::lines(&plan)?.iter().for_each(|line| println!("{line}"));
    let mut resources = aim.of_custom_resources().filter(|_| plan.is_complete());
    if resources.is_some() && !survey::was_deleted(&client, &aim).await? {
        resources = None;
    }
    let mut is_complete = plan.is_complete();
    if resources.is_some() && !plan.steps.is_empty() {
        println!("Its custom resources get a preview of their own, once it is served again.");
    }
    if resources.is_none() || !plan.steps.is_empty() {
        write(&client, &catalog, &Vec::from_iter(&plan.steps), options).await?;
    }
    if let Some(aim) = resources.filter(|_| !options.dry_run || plan.steps.is_empty()) {
        is_complete = return_resources(&client, &aim, options).await?;
    }
    Ok(ExitCode::from(if is_complete { 0 } else { INCOMPLETE }))
}

/// Brings back the custom resources of a CRD, whose history can be read only while it is served.
/// Returns whether all are back.
async fn return_resources(client: &kube::Client, aim: &Aim, options: &Undo) -> anyhow::Result<bool> {
    let served = async || {
        let catalog = Catalog::of(&subject::groups(client).await?);
        let is_served = catalog.find(&aim.scope.group, &aim.scope.resource).is_some();
        Ok(is_served
            .then_some(catalog)
            .ok_or_else(|| "the CRD isn't served".to_owned()))
    };
    let catalog = api::wait_for(CRD_ESTABLISHED_TIMEOUT, &served).await?;
    let plans = survey::plans(client, &catalog, aim).await?;
    for (namespace, plan) in &plans {
        let lines = preview::lines(plan)?;
        if !namespace.is_empty() && !lines.is_empty() {
            println!("In namespace {}:", printable(namespace));
        }
        lines.iter().for_each(|line| println!("{line}"));
    }
    let steps = Vec::from_iter(plans.iter().flat_map(|(_, plan)| &plan.steps));
    write(client, &catalog, &steps, options).await?;
    Ok(plans.iter().all(|(_, plan)| plan.is_complete()))
}

async fn write(
    client: &kube::Client,
    catalog: &Catalog,
    steps: &[&Step],
    options: &Undo,
) -> anyhow::Result<()> {
    if steps.is_empty() {
        println!("There is nothing to write.");
        return Ok(());
    }
    if options.dry_run {
        println!("This was a dry run: nothing was written.");
        return Ok(());
    }
    if !options.yes {
        confirm()?;
    }
    let mut failures = 0;
    for step in steps {
        match writer::write(client, catalog, step).await {
            Ok(done) => println!("{}", printable(&format!("{} {done}", step.label()))),
            Err(error) => {
                failures += 1;
                eprintln!(
                    "{}",
                    printable(&format!(
                        "failed to bring back {}: {}",
                        step.label(),
                        explain(&error)
                    ))
                );
                ensure!(step.resource.kind != "Namespace", "nothing else was written");
            }
        }
    }
    ensure!(
        failures == 0,
        "{failures} of {} writes failed; once their cause is gone, the same command tries them again",
        steps.len()
    );
    Ok(())
}

fn confirm() -> anyhow::Result<()> {
    ensure!(
        io::stdin().is_terminal(),
        "nothing was written, because there is no terminal to ask on; add --yes"
    );
    eprint!("Write this? [y/N] ");
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if !matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        bail!("nothing was written");
    }
    Ok(())
}
