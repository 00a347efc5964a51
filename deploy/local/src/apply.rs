//! `trireme apply`, for local clusters and others.

use crate::cluster::Cluster;
use crate::{access, choice, machine, twin};
use trireme_client::addons::declared;
use trireme_config::check::Severity;
use trireme_config::config_file::cluster::{self, ClusterFile};
use trireme_host::output::print_json;
use trireme_machines::access::Access;
use trireme_machines::cli::Cluster as Which;
use trireme_machines::cli::operations::Apply;
use trireme_machines::convergence::apply::Options;
use trireme_machines::convergence::target_cluster::ClusterKind;
use trireme_machines::{commands, convergence};

/// Runs the command.
pub async fn run(options: &Apply) -> anyhow::Result<()> {
    if options.schema {
        return print_json(&cluster::schema());
    }
    let file = options
        .file
        .as_deref()
        .map(convergence::apply::read)
        .transpose()?;
    let access = access::open(&options.target)?;
    let which = options.target.cluster();
    if let Which::Local(name) = &which
        && access.own_server()?.is_none()
    {
        // Only root can read the server's keys and settings.
        crate::cluster::require_root(name)?;
        machine::refuse_outdated(&Cluster::open(name)?.profile)?;
    }
    // Going back is a repair, and often has the risks of the change that it undoes.
    let least = if file.is_some() {
        Severity::Risky
    } else {
        Severity::Implausible
    };
    let how = Options {
        is_dry_run: options.dry_run,
        is_confirmed: options.yes,
        refuses: (!options.force).then_some(least),
        cluster_kind: ClusterKind::Real,
        removed_addons: Vec::new(),
    };
    let differs = match (file, options.to_revision) {
        (Some(file), _) => apply(&access, &which, file, how).await?,
        (None, Some(revision)) => commands::return_to(&access, revision, &how).await?,
        (None, None) if options.revisions => return convergence::revisions::print(&access).await,
        (None, None) => {
            return convergence::export::print(&access, declared::installed(&access.client).await?).await;
        }
    };
    if !differs {
        println!("nothing to change");
    } else if options.dry_run {
        println!("a dry run changes nothing");
    }
    Ok(())
}

/// Gives a cluster the settings, the release and the add-ons of a file. Returns whether they differ.
async fn apply(
    access: &Access,
    which: &Which,
    mut file: ClusterFile,
    mut how: Options,
) -> anyhow::Result<bool> {
    let addons = file.addons.as_deref().map(declared::parse).transpose()?;
    if let Some(wanted) = &addons {
        how.removed_addons = declared::unwanted(&access.client, wanted).await?;
    }
    if let Which::Local(name) = which {
        how.cluster_kind = ClusterKind::Local;
        let profile = Cluster::open(name)?.profile;
        if !convergence::apply::is_own(access, &file).await? {
            file = twin::adapt(&file, &profile);
        } else if file.release.take().is_some() {
            println!("a local cluster leaves out: release");
        }
        twin::protect_host(&mut file, &profile)?;
    }
    let mut differs = commands::follow(access, &file, &how).await?;
    if let Some(wanted) = addons {
        differs |= declared::apply(&access.client, &wanted, &choice::names(which), how.is_dry_run).await?;
    }
    Ok(differs)
}
