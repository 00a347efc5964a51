//! Refuses to take the place of a cluster that still works, because both would then command its nodes.

use super::plan::Plan;
use crate::discovery::{UnverifiedServer, with_port};
use crate::quorum;
use anyhow::{bail, ensure};
use futures::future::join_all;
use std::path::Path;
use support::Env;
use trireme_backup::bucket::Connection;
use trireme_backup::record::{ClusterRecord, Field};
use trireme_backup::relation::Tie;
use trireme_backup::replay::{Writers, is_being_written};
use trireme_backup::settings::Settings;
use trireme_config::config_file::cluster::backups::S3;
use trireme_config::flags::Server;
use trireme_config::identity::{Identity, Relation};
use trireme_config::members::{self, KnownMember};
use trireme_config::pki::Pki;
use trireme_host::output::explain;

const UNKNOWN: &str = "it is unknown whether the original cluster still writes to a bucket";
const REJOIN: &str = "before another former server joins again, run `trireme leave --force --keep-volumes` on its \
                      machine; add --delete-cluster if this server's address is new";

/// Looks for the original at its store, its API servers and its bucket. Returns notices for the user.
/// `given` is the bucket on the command line, whose credentials replace outdated ones in the plan.
pub async fn check(
    env: &Env,
    staged_keys: &Path,
    plan: &mut Plan,
    was_server: bool,
    may_replace: bool,
    given: Option<S3>,
    is_take_over: bool,
) -> anyhow::Result<Vec<String>> {
    let server = &plan.settings.server;
    let is_successor = plan.amendment.relation == Relation::Successor;
    let members = if is_successor {
        plan.contents.about.members.clone()
    } else {
        Vec::new()
    };
    let others = others(server, was_server, members);
    let mut remarks: Vec<_> = (!others.is_empty())
        .then(|| REJOIN.to_owned())
        .into_iter()
        .collect();
    let stops_original = refuse_if_quorum(env, staged_keys, server, &others, may_replace).await?
        || was_server && plan.tie == Tie::Member;
    if !is_successor {
        return Ok(remarks);
    }
    if !stops_original && !plan.servers.contains(&server.address) {
        refuse_if_serving(plan).await?;
    }
    let record = &mut plan.amendment.record;
    if let Some(schedule) = &mut record.schedule {
        remarks.extend(schedule.renew_credentials(given.as_ref()).await);
    }
    if !stops_original {
        remarks.extend(refuse_if_shipping(record, given.as_ref(), is_take_over).await?);
    } else if let Some(own) = &plan.own_identity {
        remarks.extend(refuse_if_replaced(record, own).await?);
    }
    Ok(remarks)
}

/// Fails if another restore has replaced this machine's cluster, and works. This one would end its backups.
async fn refuse_if_replaced(record: &ClusterRecord, own: &Identity) -> anyhow::Result<Option<String>> {
    let Some((s3, connection)) = record.schedule.as_ref().and_then(Settings::bucket) else {
        return Ok(None);
    };
    match is_being_written(s3, connection, Writers::Besides(own)).await {
        Ok(true) => bail!(
            "the cluster was restored elsewhere, and still works: it is writing to its bucket. Stop those servers \
             first, or rehearse on another machine"
        ),
        Ok(false) => Ok(None),
        Err(error) => Ok(Some(format!(
            "WARNING: it is unknown whether the cluster was restored elsewhere: {}",
            explain(&error)
        ))),
    }
}

/// Fails if an API server of the original answers. A firewall may hide its store, and a rotation its keys.
async fn refuse_if_serving(plan: &Plan) -> anyhow::Result<()> {
    let ca_pem = plan.contents.keys.get("ca.crt").map_or("", String::as_str);
    let asking = plan.servers.iter().map(|address| async move {
        UnverifiedServer::at(&with_port(&address.to_string()))
            .await?
            .verify(ca_pem)
    });
    match join_all(asking).await.into_iter().flatten().next() {
        Some(address) => bail!(
            "a server of the former cluster still works at {address}, and would keep running beside the restored \
             one: stop it first"
        ),
        None => Ok(()),
    }
}

/// Returns `host:port` of the store members on other machines: those in `known`, and with `was_server` also
/// those that this machine knows.
fn others(server: &Server, was_server: bool, mut known: Vec<KnownMember>) -> Vec<String> {
    if was_server {
        match members::known(&server.keys.pki) {
            Ok(saved) => known.extend(saved),
            Err(_) => eprintln!(
                "WARNING: failed to read the list of members; stop the servers that joined after the backup"
            ),
        }
    }
    let own = server.peer_url();
    let others = known.iter().filter(|member| !member.peer_urls.contains(&own));
    let mut others: Vec<String> = others.filter_map(KnownMember::endpoint).collect();
    others.sort();
    others.dedup();
    others
}

/// Fails if the former cluster still has a quorum. The exception is a cluster that this restore will stop, if
/// `may_replace` is set. Returns whether there is such a cluster.
async fn refuse_if_quorum(
    env: &Env,
    staged_keys: &Path,
    server: &Server,
    others: &[String],
    may_replace: bool,
) -> anyhow::Result<bool> {
    let saved = Pki::new(staged_keys);
    let present = Pki::new(&server.keys.pki);
    let (with_saved, with_present) = tokio::join!(
        quorum::find(env, &saved, others),
        // Also try to connect with the machine's current keys, because the keys may have been
        // rotated since the backup.
        quorum::find(env, &present, others)
    );
    let (current, notices) = match (with_saved?, with_present.unwrap_or_default()) {
        (Some(current), _) => {
            let notices = current.lists(&server.peer_url());
            (current, notices)
        }
        (None, Some(current)) => (current, false),
        (None, None) => return Ok(false),
    };
    let endpoint = current.endpoint;
    ensure!(
        notices,
        "the former cluster still works (its store answers at {endpoint}), and would keep running beside the restored one: stop \
         its other servers and store members first"
    );
    ensure!(
        may_replace,
        "the cluster still works (its store answers at {endpoint}), and a restore at this address would stop it. `trireme \
         join` replaces a lost server; --replace goes back to the backup"
    );
    Ok(true)
}

/// Fails if the cluster still writes to its bucket. This finds an original that the machine can't reach or
/// doesn't trust, as in a rehearsal in an isolated network. Returns a warning if the bucket doesn't tell.
async fn refuse_if_shipping(
    record: &ClusterRecord,
    given: Option<&S3>,
    is_take_over: bool,
) -> anyhow::Result<Option<String>> {
    let cluster = Writers::Cluster(record.identity.id);
    let is_shipping = match (record.schedule.as_ref().and_then(Settings::bucket), given) {
        (Some((s3, connection)), _) => is_being_written(s3, connection, cluster).await,
        (None, Some(s3)) => is_being_written(s3, &Connection::read(s3)?, cluster).await,
        (None, None) => Ok(false),
    };
    match is_shipping {
        Ok(true) => bail!(
            "the original cluster still works: it is writing to its bucket. Stop its servers first, or add --copy \
             to rehearse"
        ),
        _ if record.unreadable.contains(&Field::Schedule) => {
            ensure!(
                is_take_over,
                "{UNKNOWN}, because its schedule is unreadable. If its servers are stopped, add --take-over"
            );
            Ok(Some(format!("WARNING: {UNKNOWN}")))
        }
        Ok(false) => Ok(None),
        Err(error) => Ok(Some(format!(
            "WARNING: {UNKNOWN}, and this one has no backups until `trireme backup schedule` repairs its bucket: {}",
            explain(&error)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_config::identity::ClusterId;

    #[tokio::test]
    async fn an_unreadable_schedule_does_not_show_that_the_original_has_stopped() {
        let mut record = ClusterRecord::new(Identity {
            id: ClusterId(1),
            ancestors: Vec::new(),
        });
        assert_eq!(refuse_if_shipping(&record, None, false).await.unwrap(), None);
        record.unreadable.insert(Field::Schedule);
        assert!(refuse_if_shipping(&record, None, false).await.is_err());
        assert!(refuse_if_shipping(&record, None, true).await.unwrap().is_some());
    }
}
