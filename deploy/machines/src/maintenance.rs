//! Background tasks of a server. All servers run them at the same time without conflicts.

mod certificates;
mod store;

use crate::backup::schedule;
use crate::{
    cluster_record, convergence, dedication, images, migrations, records, revocation, rotation, topology,
};
use support::Env;
use support::panics::supervise;
use tokio_util::sync::CancellationToken;
use trireme_config::api;
use trireme_config::flags::Server;

pub use certificates::renew_due;

/// The name under which these tasks are supervised. After a panic, only the task that panicked is restarted.
const UNIT: &str = "background task";

/// Runs the background tasks until cancelled.
///
/// # Errors
/// Fails if the keys can't be read. Returns [`Restart`](crate::restart::Restart) after they have been
/// rotated, for new settings, or to take a member of the store.
pub async fn run(server: Server, cancel: CancellationToken) -> anyhow::Result<()> {
    let env = Env::production();
    let all = async {
        let client = (!server.store_only)
            .then(|| api::for_server(&env, &server))
            .transpose()?;
        let repair_images = || migrations::images::repair(&env, &server);
        let control_plane_tasks = async {
            let Some(client) = &client else { return };
            tokio::join!(
                supervise(UNIT, || revocation::keep_valid(&env, &server)),
                supervise(UNIT, || migrations::published::correct(&env, &server)),
                supervise(UNIT, || cluster_record::keep(&env, &server)),
                supervise(UNIT, || dedication::keep(client, &server)),
                supervise(UNIT, || schedule::follow(client, &server)),
                supervise(UNIT, || images::spread::run(&env, &server, repair_images)),
            );
        };
        tokio::join!(
            supervise(UNIT, || certificates::renew(&env, &server)),
            supervise(UNIT, || store::follow(&env, &server, client.as_ref())),
            supervise(UNIT, || records::keep(&env, &server)),
            supervise(UNIT, || convergence::release::follow(&env, &server)),
            control_plane_tasks,
        );
        Ok(())
    };
    tokio::select! {
        biased;
        () = cancel.cancelled() => Ok(()),
        ended = all => ended,
        anew = supervise(UNIT, || rotation::machine::follow(&env, &server)) => Err(anew.into()),
        anew = supervise(UNIT, || convergence::server::follow(&env, &server)) => Err(anew.into()),
        anew = supervise(UNIT, || topology::follow::follow(&env, &server)) => Err(anew.into()),
    }
}
