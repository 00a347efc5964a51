//! `trireme history`: lists who changed what, as the user of the kubeconfig.

pub mod catalog;
pub mod difference;
pub mod requests;
pub mod words;

pub use words::parse_time;

use crate::cluster::{Cluster, Connection};
use crate::confirmation::confirm;
use crate::output::Output;
use crate::subject::{self, Subject};
use anyhow::Context as _;
use apiserver_core::history::{ChangeType, Entry, Listing};
use catalog::Catalog;
use clap::Args;
use jiff::Timestamp;
use requests::Query;
use serde_json::{Value, json};
use trireme_host::output::{print_json, printable, table};

#[derive(Debug, Args)]
#[command(
    after_help = "A TIME is a duration before now, such as 12h, or a time such as 2026-03-01T22:00:00Z."
)]
pub struct History {
    /// A kind or an object, as for `kubectl get`: `configmaps`, `deploy/web` [default: all]
    #[arg(value_name = "KIND[/NAME]")]
    kind: Option<String>,
    /// Name of the object, unless it follows the kind after a slash
    name: Option<String>,
    /// Only this namespace
    #[arg(short, long)]
    namespace: Option<String>,
    /// All namespaces, which is the default
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// Only changes from this time on
    #[arg(long, value_name = "TIME", value_parser = words::parse_time)]
    since: Option<Timestamp>,
    /// Only changes up to this time
    #[arg(long, value_name = "TIME", value_parser = words::parse_time)]
    until: Option<Timestamp>,
    /// Only changes by this user
    #[arg(long)]
    user: Option<String>,
    /// Also list what controllers, the scheduler and nodes have changed
    #[arg(long)]
    derived: bool,
    /// Maximum number of changes to list; the latest ones are shown
    #[arg(long, value_name = "COUNT", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Show the diff of the change with this number
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i64).range(1..i64::MAX),
          conflicts_with_all = ["kind", "since", "until", "user"])]
    change: Option<i64>,
    /// Erase the earlier values of one object on all servers, for example after it has held a password
    #[arg(long, requires = "kind",
          conflicts_with_all = ["all_namespaces", "since", "until", "user", "derived", "change"])]
    erase: bool,
    /// With --erase, don't ask for a confirmation
    #[arg(short, long, requires = "erase")]
    yes: bool,
    /// Format of the list
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

pub async fn run(options: &History, cluster: &dyn Cluster) -> anyhow::Result<()> {
    let subject = Subject::parse(options.kind.as_deref(), options.name.as_deref())?;
    if let Some((since, until)) = options.since.zip(options.until) {
        anyhow::ensure!(since <= until, "--since must be earlier than --until");
    }
    let Connection {
        client, namespace, ..
    } = cluster.connect()?;
    if let Some(revision) = options.change {
        return show(&client, revision, options.output).await;
    }
    let (group, resource) = resource_of(&client, &subject.resource).await?;
    let query = Query {
        since: options.since,
        until: options.until,
        namespace: options.namespace.clone().unwrap_or_default(),
        user: options.user.clone().unwrap_or_default(),
        derived: options.derived,
        name: subject.name,
        group,
        resource,
        ..Query::default()
    };
    if options.erase {
        return erase(&client, query, namespace, options.yes).await;
    }
    let listing = requests::changes(&client, &query, options.limit as usize).await?;
    if options.output == Output::Json {
        return print_json(&listing);
    }
    if listing.changes.is_empty() {
        eprintln!("No changes.");
    } else {
        let header = ["CHANGE", "TIME", "BY", "NAMESPACE", "OBJECT", "WHAT"];
        print!("{}", table(header, listing.changes.iter().rev().map(row)));
    }
    for remark in remarks(&listing, options.since) {
        eprintln!("{}", printable(&remark));
    }
    Ok(())
}

/// `namespace` is that of the context.
async fn erase(client: &kube::Client, mut query: Query, namespace: String, yes: bool) -> anyhow::Result<()> {
    anyhow::ensure!(
        !query.name.is_empty(),
        "name one object, such as `configmap/settings`"
    );
    let catalog = Catalog::new(&subject::groups(client).await?);
    let resource = catalog
        .find(&query.group, &query.resource)
        .context("its kind isn't served")?;
    let mut object = printable(&format!("{}/{}", resource.kind.to_lowercase(), query.name));
    if !resource.namespaced {
        query.namespace.clear();
    } else {
        if query.namespace.is_empty() {
            query.namespace = namespace;
        }
        object += &format!(" in namespace {}", printable(&query.namespace));
    }
    // A mistyped name must not look like a success.
    query.derived = true;
    let known = requests::changes(client, &query, 1).await?;
    if known.changes.is_empty() {
        eprintln!("warning: this server's history has no change of {object}; check its name and namespace");
    }
    if !yes {
        confirm(&format!(
            "Erase the earlier values of {object}? No undo can bring them back."
        ))?;
    }
    requests::erase(client, &query).await?;
    println!("The earlier values of {object} are erased. The store forgets its own within 10 minutes.");
    Ok(())
}

/// Returns the group and the plural of a kind. That of a deleted CRD can still be given as `PLURAL.GROUP`.
async fn resource_of(client: &kube::Client, kind: &str) -> anyhow::Result<(String, String)> {
    let mut subject = Subject {
        resource: kind.to_owned(),
        ..Subject::default()
    };
    match (subject.discover(client).await, kind.split_once('.')) {
        (Ok(()), _) => Ok((subject.group, subject.resource)),
        (Err(_), Some((plural, group))) if group.contains('.') => Ok((group.to_owned(), plural.to_owned())),
        (Err(error), _) => Err(error.into()),
    }
}

fn row(entry: &Entry) -> [String; 6] {
    [
        entry.change.at.revision.to_string(),
        words::time(entry.change.at.time),
        words::author(&entry.change),
        entry.subject.namespace.clone(),
        entry.subject.to_string(),
        words::what(entry),
    ]
    .map(|cell| printable(&cell))
}

/// Says what the list leaves out.
fn remarks(listing: &Listing, since: Option<Timestamp>) -> Vec<String> {
    let mut remarks = Vec::new();
    if listing.before.is_some() {
        remarks.push("There may be earlier changes; raise --limit, or give --until.".to_owned());
    } else if since.is_none_or(|since| since.as_millisecond() < listing.oldest.time) {
        remarks.push(format!(
            "This server's history begins at {}.",
            words::time(listing.oldest.time)
        ));
    }
    if !listing.forbidden.is_empty() {
        remarks.push(format!(
            "Left out where you may not list them: {}.",
            words::some_of(&listing.forbidden)
        ));
    }
    remarks
}

/// Prints one change with the difference between the whole objects.
async fn show(client: &kube::Client, revision: i64, output: Output) -> anyhow::Result<()> {
    let entry = requests::change(client, revision).await?;
    let catalog = Catalog::new(&subject::groups(client).await?);
    let mut values: Option<[Option<Value>; 2]> = None;
    // A Secret's values don't belong on a terminal.
    if let Some(resource) = catalog
        .find(&entry.subject.group, &entry.subject.resource)
        .filter(|_| !entry.without_values)
    {
        let read = async |revision| {
            let namespace = &entry.subject.namespace;
            let name = &entry.subject.name;
            let found = requests::objects(client, resource, namespace, name, Some(revision)).await;
            anyhow::Ok(
                found
                    .with_context(|| format!("failed to read the earlier {}", entry.subject))?
                    .remove(name),
            )
        };
        let after = if entry.change.r#type == ChangeType::Deleted {
            None
        } else {
            read(revision).await?
        };
        values = Some([read(revision - 1).await?, after]);
    }
    if output == Output::Json {
        let [before, after] = values.unwrap_or_default();
        return print_json(&json!({"change": entry, "before": before, "after": after}));
    }
    let namespace = &entry.subject.namespace;
    let place = if namespace.is_empty() {
        String::new()
    } else {
        format!(" in namespace {namespace}")
    };
    println!(
        "{}{}: {}",
        words::time(entry.change.at.time),
        printable(&place),
        words::sentence(&entry)
    );
    match values {
        Some([before, after]) => difference::lines(before.as_ref(), after.as_ref())?
            .iter()
            .for_each(|line| println!("{line}")),
        None if entry.without_values => {
            println!("Its values aren't shown: they are encrypted, erased or weren't kept.")
        }
        None => println!("Its kind is no longer served, so its values can't be read."),
    }
    Ok(())
}
