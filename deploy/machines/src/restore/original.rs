//! Refuses to take the place of a cluster that still works, because both would then command its nodes.

use crate::backup::carried::Schedule;
use crate::quorum;
use anyhow::{bail, ensure};
use std::path::Path;
use support::Env;
use trireme_config::flags::Server;
use trireme_config::members::{self, KnownMember};
use trireme_config::pki::Pki;
use trireme_host::output::explain;

/// Returns `host:port` of the store members on other machines: those in `known`, and with `was_server` also
/// those that this machine knows.
pub fn others(server: &Server, was_server: bool, mut known: Vec<KnownMember>) -> Vec<String> {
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
pub async fn refuse_if_quorum(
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
pub async fn refuse_if_shipping(schedule: &Schedule) -> anyhow::Result<Option<String>> {
    match schedule.is_being_shipped().await {
        Ok(true) => bail!(
            "the original cluster still works: it is writing to its bucket. Stop its servers first, or add --copy \
             to rehearse"
        ),
        Ok(false) => Ok(None),
        Err(error) => Ok(Some(format!(
            "WARNING: the cluster has no backups until `trireme backup schedule` repairs its bucket: {}",
            explain(&error)
        ))),
    }
}
