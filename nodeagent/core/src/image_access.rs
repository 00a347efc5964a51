//! Decides which pods may use an image that is already on the node without authenticating to its registry.
//!
//! Follows kubelet `pkg/kubelet/images/pullmanager` (1.36) with its default policy,
//! `NeverVerifyPreloadedImages`.
//!
//! Invariants:
//! - An image that was pulled with credentials is private, under all its names.
//!   Other images are open to all pods.
//! - A pull with credentials is recorded before it starts, so the image is private during the
//!   pull and after a crash.
//! - Unlike upstream, no pull makes an open image private.
//!   A pod could otherwise deny other pods a preloaded image.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of credentials that are remembered for one image.
/// Pods with forgotten ones must pull it again.
const MAX_CREDENTIALS: usize = 100;

/// An image in the runtime's store.
#[derive(Debug, Clone, Copy)]
pub struct NamedImage<'a> {
    pub id: &'a str,
    pub tags: &'a [String],
    pub digests: &'a [String],
}

/// Identifies credentials for a registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialId {
    /// The UID of the pull Secret. Matching by UID lets the Secret keep its access when its
    /// password is rotated.
    pub secret_uid: Option<String>,
    /// A hash of the credentials. Matching by hash grants access to another Secret that holds the
    /// same credentials.
    pub hash: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PullId(u64);

/// The persisted record of which images on the node are private, and which credentials give access to them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageAccess {
    /// The credentials that a registry accepted, by image ID.
    private: BTreeMap<String, Vec<CredentialId>>,
    pulls: BTreeMap<PullId, Pull>,
    /// The IDs of the images that the agent itself has pulled, if it shares the runtime with other programs.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    own: BTreeSet<String>,
}

/// A pull with credentials that is in progress or was interrupted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Pull {
    /// The repository that is pulled from. `None` matches any repository.
    repository: Option<String>,
    /// The IDs of the images that are known to be usable by all pods. This pull doesn't make them private.
    open: BTreeSet<String>,
}

impl Pull {
    fn may_have_brought(&self, image: NamedImage<'_>) -> bool {
        let mut names = image.tags.iter().chain(image.digests);
        let fits = match &self.repository {
            Some(pulled) => names.any(|name| repository(name) == *pulled),
            // Match any image that came from a registry.
            // Only images that were loaded from archives have no digests.
            None => !image.digests.is_empty(),
        };
        fits && !self.open.contains(image.id)
    }
}

impl ImageAccess {
    /// Returns the state to use if the stored record is unreadable.
    /// It treats every image from a registry as private.
    pub fn unknown() -> Self {
        Self {
            pulls: BTreeMap::from([(PullId(0), Pull::default())]),
            ..Self::default()
        }
    }

    pub fn allows(&self, image: NamedImage<'_>, credentials: &[CredentialId]) -> bool {
        let Some(accepted) = self.private.get(image.id) else {
            return !self.pulls.values().any(|pull| pull.may_have_brought(image));
        };
        credentials.iter().any(|own| {
            let is_same_secret =
                |known: &CredentialId| own.secret_uid.is_some() && known.secret_uid == own.secret_uid;
            accepted
                .iter()
                .any(|known| known.hash == own.hash || is_same_secret(known))
        })
    }

    /// Records a pull with credentials that is about to start.
    pub fn begin(&mut self, reference: &str, present: &[NamedImage<'_>]) -> PullId {
        let open = present.iter().filter(|image| self.allows(**image, &[]));
        let pull = Pull {
            repository: Some(repository(reference)),
            open: open.map(|image| image.id.to_owned()).collect(),
        };
        let id = PullId(self.pulls.last_key_value().map_or(0, |(last, _)| last.0 + 1));
        self.pulls.insert(id, pull);
        id
    }

    pub fn succeeded(&mut self, pull: PullId, image_id: &str, credentials: CredentialId) {
        if self
            .pulls
            .remove(&pull)
            .is_some_and(|pull| pull.open.contains(image_id))
        {
            return;
        }
        let accepted = self.private.entry(image_id.to_owned()).or_default();
        accepted.retain(|known| *known != credentials);
        accepted.insert(0, credentials);
        accepted.truncate(MAX_CREDENTIALS);
    }

    pub fn failed(&mut self, pull: PullId) {
        self.pulls.remove(&pull);
    }

    /// Opens an image to all pods: it was pulled without credentials, or an administrator loaded it.
    pub fn open(&mut self, image_id: &str) {
        self.private.remove(image_id);
        for pull in self.pulls.values_mut() {
            pull.open.insert(image_id.to_owned());
        }
    }

    /// Records that the agent pulled the image, and may therefore garbage-collect it.
    pub fn adopt(&mut self, image_id: &str) {
        self.own.insert(image_id.to_owned());
    }

    pub fn own(&self) -> &BTreeSet<String> {
        &self.own
    }

    /// Forgets removed images and interrupted pulls. Images that these pulls may have fetched stay private.
    pub fn tidy(&mut self, present: &[NamedImage<'_>], is_running: impl Fn(PullId) -> bool) {
        self.private
            .retain(|id, _| present.iter().any(|image| image.id == id));
        self.own.retain(|id| present.iter().any(|image| image.id == id));
        for (_, pull) in self.pulls.iter().filter(|(id, _)| !is_running(**id)) {
            for image in present.iter().filter(|image| pull.may_have_brought(**image)) {
                self.private.entry(image.id.to_owned()).or_default();
            }
        }
        self.pulls.retain(|id, _| is_running(*id));
    }
}

/// An image's name without tag, digest and the parts that runtimes add for Docker Hub.
fn repository(reference: &str) -> String {
    let name = reference.split_once('@').map_or(reference, |(name, _)| name);
    let tagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    let mut name = tagged.map_or(name, |(name, _)| name);
    for prefix in ["index.docker.io/", "docker.io/", "library/"] {
        name = name.strip_prefix(prefix).unwrap_or(name);
    }
    name.to_owned()
}

#[cfg(test)]
mod tests;
