//! An operator with twenty bugs that [Sieve](https://github.com/sieve-project/sieve) has found in others'
//! operators. Each is rebuilt from its description, and named after its report. `cargo xtask verdicts published`
//! checks that `trireme chaos operator` finds them.
//!
//! The operator manages the `Database` named `db`. Its first argument is a bug, and `repaired` may follow.

mod cluster;
mod intermediate;
mod objects;
mod stale;
mod unobserved;

use anyhow::{Context as _, bail};
use cluster::Cluster;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_millis(300);

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let bug = arguments.next().context("name a bug")?;
    let cluster = Cluster::watch(arguments.next().as_deref() == Some("repaired")).await?;
    loop {
        let reconciled = match &*bug {
            "cass-1023" => intermediate::keystores(&cluster).await,
            "casskop-370" => intermediate::scale_down(&cluster).await,
            "psmdb-578" => intermediate::shard_certificates(&cluster).await,
            "pxc-897" => intermediate::issued_certificates(&cluster).await,
            "nifikop-49" => intermediate::configuration(&cluster).await,
            "rabbitmq-782" => intermediate::expansion(&cluster).await,
            "cass-559" => stale::claims_by_label(&cluster).await,
            "cassandra-402" => stale::claims_by_name(&cluster).await,
            "cassandra-407" => stale::claim_of_deleted_pod(&cluster).await,
            "casskop-321" => stale::budget(&cluster).await,
            "eck-5249" => stale::unowned_secret(&cluster).await,
            "psmdb-433" => stale::config_servers(&cluster).await,
            "rabbitmq-648" => stale::set_by_name(&cluster).await,
            "rabbitmq-653" => stale::expansion(&cluster).await,
            "yugabyte-36" => stale::console(&cluster).await,
            "zookeeper-314" => stale::scale_down(&cluster).await,
            "cassandra-398" => unobserved::claim_of_deleted_pod(&cluster).await,
            "casskop-342" => unobserved::scale_to_zero(&cluster).await,
            "rabbitmq-758" => unobserved::scale_down(&cluster).await,
            "yugabyte-39" => unobserved::replication_factor(&cluster).await,
            _ => bail!("unknown bug `{bug}`"),
        };
        match reconciled {
            Ok(()) => cluster.changed().await,
            Err(error) => {
                eprintln!("failed to reconcile: {error}");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}
