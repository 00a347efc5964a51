//! `trireme keys`: lists certificates with their expiry, renews them, and creates the keys of clusters that
//! are configured by hand.

use crate::cli::Output;
use crate::cli::operations::{KeyCommand, Keys, MakeKeys};
use crate::setup::write_kubeconfig;
use anyhow::{Context as _, bail};
use jiff::Timestamp;
use serde_json::json;
use std::path::Path;
use support::Env;
use trireme_config::kubeconfig;
use trireme_config::pki::{Holder, Pki};
use trireme_config::saved::server_of;
use trireme_host::files;
use trireme_host::output::print_json;

/// `trireme keys list` marks certificates that expire within this many days.
const SOON_DAYS: i64 = 30;

/// Where a machine keeps its keys by default.
pub const DIRECTORY: &str = "/etc/trireme";

/// Runs the subcommand. `local` is the directory with the keys of a local cluster, which replaces `--pki`.
pub fn run(keys: &Keys, local: Option<&Path>) -> anyhow::Result<()> {
    match (&keys.command, &keys.make) {
        (Some(KeyCommand::List { pki, output, .. }), _) => {
            list(local.or(pki.as_deref()).unwrap_or(DIRECTORY.as_ref()), *output)
        }
        (Some(KeyCommand::Renew { pki, .. }), _) => renew(local.unwrap_or(pki)),
        (Some(KeyCommand::Rotate(options)), _) => crate::rotation::command::rotate(options),
        (Some(KeyCommand::Revocation(command)), _) => {
            let directory = local.unwrap_or(command.pki());
            trireme_host::runtime::single_threaded()?.block_on(crate::revocation::run(command, directory))
        }
        (None, Some(options)) => make(options),
        (None, None) => {
            bail!("give --pki and --address, or one of the commands `list`, `renew` and `rotate`")
        }
    }
}

fn list(directory: &Path, output: Output) -> anyhow::Result<()> {
    let now = Timestamp::now();
    let pki = Pki::new(directory);
    let authorities = pki.authorities();
    let mut ends = [pki.ends(), authorities.clone()].concat();
    if ends.is_empty() {
        bail!("{} contains no certificates", directory.display());
    }
    ends.sort_by_key(|end| end.until);
    let days_left = |until: Timestamp| (until.as_second() - now.as_second()).div_euclid(24 * 3600);
    if output == Output::Json {
        let ends = ends.iter();
        let entries = ends.map(
            |end| json!({"name": end.name, "ends": end.until.to_string(), "days_left": days_left(end.until)}),
        );
        return print_json(&entries.into_iter().collect::<Vec<_>>());
    }
    println!("{:<28} {:<12} DAYS LEFT", "CERTIFICATE", "ENDS");
    for end in ends {
        let days = days_left(end.until);
        let hint = match days {
            ..0 => "  has ended",
            0..SOON_DAYS if authorities.iter().any(|ca| ca.name == end.name) => {
                "  `trireme keys rotate` replaces it"
            }
            0..SOON_DAYS => "  `trireme keys renew` renews it",
            _ => "",
        };
        let until = end.until.strftime("%Y-%m-%d").to_string();
        println!("{:<28} {until:<12} {days}{hint}", end.name);
    }
    Ok(())
}

/// Renews all certificates of this machine's server. Its components reload them while they run.
fn renew(directory: &Path) -> anyhow::Result<()> {
    let file = directory.join("server.yaml");
    let text = files::read(&file).context(
        "run this command on a server; to renew keys that `trireme keys --address` has created, repeat that command",
    )?;
    let server = server_of(&text).with_context(|| {
        format!(
            "invalid server configuration in {}; nodes renew their certificates by themselves",
            file.display()
        )
    })?;
    let pki = Pki::new(directory).with_validity(server.certificate_validity);
    let holders = server.holders();
    if !pki.can_issue(holders) {
        bail!("the keys of the CAs aren't in {}", directory.display());
    }
    let issued = pki.issue_anew(holders, &server.names()?, Timestamp::now())?;
    if !server.store_only {
        write_kubeconfig(directory, &server)?;
    }
    println!("renewed: {}", issued.join(", "));
    Ok(())
}

fn make(options: &MakeKeys) -> anyhow::Result<()> {
    let env = Env::production();
    let pki = Pki::new(&options.pki);
    pki.verify_provided()?;
    pki.ensure(&options.addresses, &env.random, env.clock.now())?;
    let first = options.addresses.first().context("an address is required")?;
    let path = options.pki.join("admin.conf");
    let entry = kubeconfig::Entry {
        name: "trireme",
        server: &format!("{first}:6443"),
        ca_pem: &pki.ca()?,
        identity: &pki.identity(Holder::Admin)?,
    };
    kubeconfig::add(&path, &entry)?;
    println!(
        "keys are in {}; kubectl --kubeconfig {}",
        options.pki.display(),
        path.display()
    );
    Ok(())
}
