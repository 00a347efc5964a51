//! Reads and changes the list in the store.

use anyhow::Context as _;
use apiserver_server::{Revocation, RevocationList, Revoked};
use jiff::Timestamp;
use trireme_config::store::StoreClient;

/// Returns the list and its revision.
pub async fn read(store: &StoreClient) -> anyhow::Result<(RevocationList, i64)> {
    let note = store.bytes(RevocationList::KEY).await;
    let Some(note) = note.context("failed to read the list of revoked certificates")? else {
        return Ok((RevocationList::default(), 0));
    };
    let list = serde_json::from_slice(&note.content)
        .context("the list of revoked certificates is damaged; `trireme keys unrevoke --all` empties it")?;
    Ok((list, note.revision))
}

/// Applies `edit` and returns the new list. It starts again if somebody else has changed the list in between.
pub async fn change(
    store: &StoreClient,
    mut edit: impl FnMut(&mut RevocationList),
) -> anyhow::Result<RevocationList> {
    loop {
        let (before, revision) = read(store).await?;
        let mut list = before.clone();
        edit(&mut list);
        if list == before {
            return Ok(list);
        }
        let written = store.replace(RevocationList::KEY, revision, &list).await;
        if written.context("failed to write the list of revoked certificates")? {
            return Ok(list);
        }
    }
}

/// Adds a revocation. `issued` has the known times of issue of a user's certificates.
pub async fn add(
    store: &StoreClient,
    revoked: &Revoked,
    reason: &str,
    issued: &[Timestamp],
) -> anyhow::Result<RevocationList> {
    let now = Timestamp::now();
    change(store, |list| {
        let time = match revoked {
            Revoked::User(user) => super::dating::time(now, list.revoked_until(user), issued),
            Revoked::Serial(_) => now,
        };
        let reason = reason.to_owned();
        list.add(revoked, Revocation { time, reason });
    })
    .await
}
