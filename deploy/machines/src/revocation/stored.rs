//! Reads and changes the list in the store.

use anyhow::Context as _;
use apiserver_server::{Revocation, RevocationList, Revoked};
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

pub async fn add(
    store: &StoreClient,
    revoked: &Revoked,
    revocation: Revocation,
) -> anyhow::Result<RevocationList> {
    change(store, |list| list.add(revoked, revocation.clone())).await
}
