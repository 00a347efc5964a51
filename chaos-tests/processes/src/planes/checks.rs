//! Compares the responses that users of the API received with the actual state.

use super::kubectl::Call;
use super::writers::{POINTER, Written, map_of};
use chaos_store::Violation;
use chaos_tests::invariants::{Change, text};
use std::collections::BTreeMap;

/// Checks that every acknowledged write is in the store's history, with the version in the response.
///
/// Source: promise 1 of `ARCHITECTURE.md`.
///
/// # Errors
/// When a write is missing.
pub fn acknowledged(changes: &[Change], writes: &[Written]) -> Result<(), Violation> {
    let written = changes
        .iter()
        .filter(|change| change.is_of("/registry/configmaps/"));
    let by_revision: BTreeMap<i64, &Change> = written.map(|change| (change.revision, change)).collect();
    for write in writes {
        let key = format!("/registry/configmaps/default/{}", map_of(write.writer));
        let found = by_revision.get(&write.version);
        let value = found
            .filter(|change| change.key == key)
            .and_then(|change| change.after.as_ref())
            .map(|map| text(map, POINTER));
        if value != Some(write.value.as_str()) {
            return Err(Violation::safety(
                "no acknowledged write is lost",
                format!(
                    "{:?} was acknowledged at {:.3?} as version {} of {key}, where {value:?} is",
                    write.value, write.returned, write.version
                ),
            ));
        }
    }
    Ok(())
}

/// Checks that a client finds the objects it has created, whichever API server responds. `kubectl` only reads
/// objects that it has created and not deleted.
///
/// Source: `apiserver/README.md`, "Replicas have no state of their own". A client moves between replicas
/// without noticing.
///
/// # Errors
/// When an object wasn't found.
pub fn read_own_writes(calls: &[Call]) -> Result<(), Violation> {
    let missed = calls.iter().find(|call| {
        let error = call.error.as_deref().unwrap_or_default();
        call.words.starts_with("get") && error.contains("(NotFound)")
    });
    match missed {
        None => Ok(()),
        Some(call) => Err(Violation::safety(
            "a client finds the objects that it has created",
            format!("at {:.3?}: kubectl {}: {:?}", call.called, call.words, call.error),
        )),
    }
}
