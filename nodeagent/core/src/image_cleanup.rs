//! Image garbage collection: selects the least recently used images when the disk fills up.
//!
//! Follows kubelet `pkg/kubelet/images/image_gc_manager.go` of Kubernetes 1.36, with one difference: an image
//! that was loaded from an archive can't be pulled again, so it is never removed.

use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// Images are removed once disk usage reaches `high_percent`, until it falls to `low_percent`.
#[derive(Debug, Clone, Copy)]
pub struct ImageGcPolicy {
    /// With 100, only disk pressure removes images.
    pub high_percent: i64,
    pub low_percent: i64,
    /// Images that were first seen less than this long ago are kept, because they may belong to a
    /// pod that is about to start.
    pub min_age: SignedDuration,
}

impl Default for ImageGcPolicy {
    fn default() -> Self {
        Self {
            high_percent: 85,
            low_percent: 80,
            min_age: SignedDuration::from_mins(2),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredImage {
    pub id: String,
    pub size_bytes: i64,
    /// Whether the image can be pulled again, or a newer build has taken its names.
    pub is_replaceable: bool,
}

/// Tracks when each image was first seen and last used.
#[derive(Debug, Clone, Default)]
pub struct ImageHistory {
    policy: ImageGcPolicy,
    seen: BTreeMap<String, ImageRecord>,
}

#[derive(Debug, Clone, Copy)]
struct ImageRecord {
    first: Timestamp,
    used: Timestamp,
}

impl ImageHistory {
    pub fn new(policy: ImageGcPolicy) -> Self {
        Self {
            policy,
            seen: BTreeMap::new(),
        }
    }

    /// Updates the history from the current `images`. `used` holds the IDs of the images that containers use.
    pub fn note(&mut self, images: &[StoredImage], used: &BTreeSet<String>, now: Timestamp) {
        self.seen
            .retain(|id, _| images.iter().any(|image| image.id == *id));
        for image in images {
            let seen = self.seen.entry(image.id.clone()).or_insert(ImageRecord {
                first: now,
                // The image's last use is unknown, so it sorts as the least recently used.
                used: Timestamp::UNIX_EPOCH,
            });
            if used.contains(&image.id) {
                seen.used = now;
            }
        }
    }

    /// Returns the IDs of the images to remove to free enough space, least recently used first.
    pub fn to_remove(
        &self,
        images: &[StoredImage],
        used: &BTreeSet<String>,
        disk: DiskUse,
        now: Timestamp,
    ) -> Vec<String> {
        let mut excess = disk.excess(self.policy);
        let mut candidates: Vec<(Timestamp, &StoredImage)> = images
            .iter()
            .filter(|image| image.is_replaceable && !used.contains(&image.id))
            .filter_map(|image| {
                let seen = self.seen.get(&image.id)?;
                (now.duration_since(seen.first) >= self.policy.min_age).then_some((seen.used, image))
            })
            .collect();
        candidates.sort_by_key(|(at, image)| (*at, image.id.clone()));
        let mut chosen = Vec::new();
        for (_, image) in candidates {
            if excess <= 0 {
                break;
            }
            excess -= image.size_bytes;
            chosen.push(image.id.clone());
        }
        chosen
    }
}

#[derive(Debug, Clone, Copy)]
pub struct DiskUse {
    pub total_bytes: i64,
    pub available_bytes: i64,
}

impl DiskUse {
    /// Returns the number of bytes to free, or 0 while usage is below the high threshold.
    fn excess(self, policy: ImageGcPolicy) -> i64 {
        let used = self.total_bytes - self.available_bytes;
        if self.total_bytes <= 0 || used < self.total_bytes / 100 * policy.high_percent {
            return 0;
        }
        used - self.total_bytes / 100 * policy.low_percent
    }
}

#[cfg(test)]
mod tests {
    use super::{DiskUse, ImageHistory, StoredImage};
    use jiff::{SignedDuration, Timestamp};
    use std::collections::BTreeSet;

    fn image(id: &str, is_replaceable: bool) -> StoredImage {
        StoredImage {
            id: id.to_owned(),
            size_bytes: 4,
            is_replaceable,
        }
    }

    #[test]
    fn what_was_used_last_goes_last_and_what_cannot_be_pulled_again_stays() {
        let images = [
            image("old", true),
            image("recent", true),
            image("busy", true),
            image("loaded", false),
        ];
        let set = |ids: &[&str]| -> BTreeSet<String> { ids.iter().map(|id| (*id).to_owned()).collect() };
        let start = Timestamp::UNIX_EPOCH + SignedDuration::from_hours(1);
        let mut history = ImageHistory::default();
        history.note(&images, &set(&["recent", "busy"]), start);
        let later = start + SignedDuration::from_mins(5);
        history.note(&images, &set(&["busy"]), later);
        let remove = |available_bytes, now| {
            let disk = DiskUse {
                total_bytes: 100,
                available_bytes,
            };
            history.to_remove(&images, &set(&["busy"]), disk, now)
        };
        assert!(remove(20, later).is_empty(), "there is room");
        assert_eq!(remove(15, later), ["old", "recent"]);
        assert_eq!(remove(0, later), ["old", "recent"]);
        assert!(remove(0, start).is_empty(), "nothing that has just come");

        history.policy = super::ImageGcPolicy {
            high_percent: 50,
            low_percent: 48,
            min_age: SignedDuration::ZERO,
        };
        let half = DiskUse {
            total_bytes: 100,
            available_bytes: 50,
        };
        assert_eq!(history.to_remove(&images, &set(&["busy"]), half, start), ["old"]);
    }
}
