//! Performs a rotation on a server or store member: when it is the machine's turn, it writes its
//! new files and restarts.
//!
//! All new files are written to a staging directory before the first old one is replaced.
//! If the process exits in between, the next start finishes the replacement before it reads any key.

use super::Found;
use super::authorities::{Files, Step};
use super::state::{Done, StateStore};
use crate::restart::Restart;
use crate::setup::write_kubeconfig;
use crate::turn::{Purpose, Turn, health};
use anyhow::Context as _;
use std::path::Path;
use std::time::Duration;
use support::Env;
use tokio::time::sleep;
use trireme_config::flags::Server;
use trireme_config::machine::admin_conf;
use trireme_config::pki::{ENCRYPTION_KEY, Pki, file_names, mode_of};
use trireme_host::files;

/// Polling interval for the rotation record. Each poll reads one key, normally from the local member.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Polling interval during a rotation, when all other machines may be waiting for this one.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Staging subdirectory for the new files.
const NEXT: &str = "next";
/// Marker file that is written last, once the staging directory is complete.
const COMPLETE: &str = "complete";

/// Polls for rotations, and returns once this machine has new files and must restart.
pub async fn follow(env: &Env, server: &Server) -> Restart {
    let mut state = None;
    let mut confirmed = None;
    let mut may_have_turn = true;
    // After a restart, the first polls may fail because the member doesn't serve yet.
    let mut pause = BUSY_POLL_INTERVAL;
    loop {
        match reconcile(env, server, &mut state, &mut confirmed).await {
            Ok(Found::New) => return Restart,
            Ok(Found::Busy) => pause = BUSY_POLL_INTERVAL,
            Ok(Found::Quiet) => pause = IDLE_POLL_INTERVAL,
            Err(error) => {
                // Rebuild the client, because the store members may have changed.
                state = None;
                pause = IDLE_POLL_INTERVAL.min(pause * 2);
                tracing::debug!(
                    error = format!("{error:#}"),
                    "failed to check whether keys must be replaced"
                );
            }
        }
        may_have_turn = may_have_turn && end_turn(env, server).await.is_err();
        sleep(pause).await;
    }
}

/// Ends the turn in which this machine has restarted. The command may be gone.
async fn end_turn(env: &Env, server: &Server) -> anyhow::Result<()> {
    let address = server.address.to_string();
    let turn = Turn::among_servers(env, server, Purpose::Rotation(&address));
    if turn.is_held().await? {
        health::is_ready(env, server).await?;
        turn.release().await?;
    }
    Ok(())
}

/// Performs this machine's next step, if there is one.
async fn reconcile(
    env: &Env,
    server: &Server,
    state: &mut Option<StateStore>,
    confirmed: &mut Option<Done>,
) -> anyhow::Result<Found> {
    let state = match state {
        Some(state) => state,
        None => state.insert(StateStore::new(env, server)?),
    };
    let Some(record) = state.record().await? else {
        return Ok(Found::Quiet);
    };
    let pki = &server.keys.pki;
    let address = server.address.to_string();
    if confirmed
        .as_ref()
        .is_some_and(|done| done.id == record.id && done.step == record.step)
    {
        return Ok(Found::Busy);
    }
    let files = record
        .keys
        .files(&record.id, record.step, pki, server.store_only)?;
    let done = Done {
        id: record.id.clone(),
        step: record.step,
        encryption: files.contains_key(ENCRYPTION_KEY),
    };
    // If the new key files are in place, this process already uses them, because it restarts right after
    // installing them.
    if are_in(pki, &files) {
        state.report(&address, &done).await?;
        *confirmed = Some(done);
        return Ok(Found::Busy);
    }
    if record.target.as_ref() != Some(&address) {
        return Ok(Found::Busy);
    }
    // The command's turn may have expired.
    let mut turn = Turn::among_servers(env, server, Purpose::Rotation(&address));
    if !turn.renew().await? {
        turn.acquire(health::can_spare(env, server, &address)).await?;
    }
    tracing::info!(step = ?record.step, "replacing the cluster's certificate authorities and keys");
    if let Err(error) = prepare(env, server, &files, record.step) {
        // A machine with a full disk must not renew its turn forever.
        return turn.release().await.and(Err(error));
    }
    finish(server)?;
    Ok(Found::New)
}

fn are_in(pki: &Path, files: &Files) -> bool {
    let is_there = |(name, text): (&&str, &String)| {
        std::fs::read_to_string(pki.join(name)).is_ok_and(|present| present == *text)
    };
    files.iter().all(is_there)
}

/// Writes all files that change in this step to the staging directory.
fn prepare(env: &Env, server: &Server, shared: &Files, step: Step) -> anyhow::Result<()> {
    let pki = &server.keys.pki;
    let next = pki.join(NEXT);
    discard(pki)?;
    files::chosen_directory(&next)?;
    for (name, text) in shared {
        files::write(&next.join(name), text.as_bytes(), mode_of(name))?;
    }
    if step == Step::Use {
        let holders = server.holders();
        for holder in holders {
            // Copy the old certificates first, so that the reissued ones keep their subject
            // alternative names.
            let from = Pki::new(pki).identity_files(*holder);
            let to = Pki::new(&next).identity_files(*holder);
            for (from, to) in [(from.cert, to.cert), (from.key, to.key)] {
                if from.exists() {
                    let name = to.file_name().unwrap_or_default().to_string_lossy().into_owned();
                    files::write(&to, files::read(&from)?.as_bytes(), mode_of(&name))?;
                }
            }
        }
        Pki::new(&next)
            .with_validity(server.certificate_validity)
            .issue_anew(holders, &server.names()?, env.clock.now())?;
    }
    // The marker comes last, so that `finish` never installs a partial set after a crash.
    files::write(&next.join(COMPLETE), b"", files::PUBLIC)
}

/// Replaces the machine's files if the staging directory holds a complete set.
pub fn finish(server: &Server) -> anyhow::Result<()> {
    let pki = &server.keys.pki;
    let next = pki.join(NEXT);
    if !is_unfinished(pki) {
        return Ok(());
    }
    for name in file_names() {
        if next.join(&name).try_exists()? {
            disk::rename(&next.join(&name), &pki.join(&name))
                .with_context(|| format!("failed to replace {}", pki.join(&name).display()))?;
        }
    }
    if admin_conf(pki).exists() && !server.store_only {
        write_kubeconfig(pki, server)?;
    }
    discard(pki)
}

/// Whether the directory may have both old and new files, until [`finish`] has run.
pub fn is_unfinished(pki: &Path) -> bool {
    pki.join(NEXT).join(COMPLETE).exists()
}

/// Removes the staged files, and their directory unless it has others.
pub fn discard(pki: &Path) -> anyhow::Result<()> {
    let next = pki.join(NEXT);
    if next.is_dir() && !next.is_symlink() {
        // Remove the marker first, so that an interruption leaves no partial set that looks complete.
        let mut names = [COMPLETE, "renewal.lock"]
            .map(str::to_owned)
            .into_iter()
            .chain(file_names());
        names.try_for_each(|name| files::remove(&next.join(name)))?;
        let _has_other_files = std::fs::remove_dir(next);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{COMPLETE, NEXT, are_in, finish, prepare};
    use crate::rotation::authorities::{Keys, Sealed, Step};
    use support::Env;
    use trireme_config::pki::{Holder, Pki, is_issued_by};
    use trireme_config::saved::server_of;

    #[test]
    fn a_machine_that_is_interrupted_has_all_old_or_all_new_files() {
        let directory = tempfile::tempdir().expect("a directory");
        let env = Env::production();
        let path = directory.path();
        let text = format!("pki: {}\naddress: 10.0.0.1\nname: m", path.display());
        let server = server_of(&text).expect("a server");
        let pki = Pki::new(path);
        let now = env.clock.now();
        pki.ensure(&["10.0.0.7".parse().expect("an address")], &env.random, now)
            .expect("made");
        let before = pki.ca().expect("an authority");
        let keys = Keys::make(path, None, &env.random, now).expect("made");
        let sealed = Sealed::new(&keys, "id", path, &env.random).expect("sealed");
        let files = sealed.files("id", Step::Use, path, false).expect("opened");
        prepare(&env, &server, &files, Step::Use).expect("prepared");
        std::fs::remove_file(path.join(NEXT).join(COMPLETE)).expect("removed");
        finish(&server).expect("nothing to do");
        assert_eq!(pki.ca().expect("an authority"), before);

        prepare(&env, &server, &files, Step::Use).expect("prepared");
        // Simulate a crash after the first file was replaced.
        std::fs::rename(path.join(NEXT).join("ca.key"), path.join("ca.key")).expect("replaced");
        finish(&server).expect("finished");
        assert!(are_in(path, &files) && !path.join(NEXT).exists());
        let shown = pki.identity(Holder::ApiServer).expect("an identity").cert_pem;
        assert!(is_issued_by(&shown, &pki.ca().expect("an authority")).expect("certificates"));
    }
}
