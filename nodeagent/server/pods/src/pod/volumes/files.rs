//! Writes the files of ConfigMap, Secret, downward API and projected volumes.

use nodeagent_core::{Budget, FileEntry, Medium, MountPoints, TooLarge};
use nodeagent_server_runtime::context::Context;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The total size limit for a pod's ConfigMap, Secret, downward API and projected volumes.
/// Most of them are kept in memory that doesn't count against the pod's limits.
const MAX_POD_BYTES: usize = 128 << 20;
/// The maximum number of a pod's volumes whose files are assembled concurrently.
const PARALLEL_VOLUMES: usize = 4;

/// Bounds the memory that the files of one pod take.
pub(super) struct FileLimits {
    permits: Semaphore,
    bytes_by_volume: Mutex<BTreeMap<String, usize>>,
}

impl Default for FileLimits {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(PARALLEL_VOLUMES),
            bytes_by_volume: Mutex::default(),
        }
    }
}

impl FileLimits {
    pub async fn acquire(&self) -> SemaphorePermit<'_> {
        self.permits
            .acquire()
            .await
            .expect("the semaphore is never closed")
    }

    /// Charges files and mount points to the pod's limit, replacing the volume's previous charge.
    pub fn reserve(
        &self,
        volume: &str,
        files: &BTreeMap<String, FileEntry>,
        mount_points: &MountPoints,
    ) -> Result<(), TooLarge> {
        let bytes = mount_points.size() + files.iter().map(|(path, file)| file.size(path)).sum::<usize>();
        let mut all = self.bytes_by_volume.lock();
        let others = all.values().sum::<usize>() - all.get(volume).unwrap_or(&0);
        Budget::new("the files in the pod's volumes", MAX_POD_BYTES).spend(others + bytes)?;
        all.insert(volume.to_owned(), bytes);
        Ok(())
    }
}

/// Replaces the volume's files atomically. Returns whether the volume is a tmpfs.
pub(super) async fn write(
    context: &Context,
    path: &Path,
    files: &BTreeMap<String, FileEntry>,
    mount_points: &MountPoints,
    group: Option<i64>,
    medium: Medium,
) -> io::Result<bool> {
    let is_in_memory = if let Medium::Memory { size_bytes } = medium {
        context.host.mount_memory(path, size_bytes).await?
    } else {
        false
    };
    let now = context.env.clock.now();
    let version = format!(
        "{}.{}",
        now.strftime("%Y_%m_%d_%H_%M_%S"),
        now.subsec_nanosecond()
    );
    context
        .host
        .swap_files(path, files, mount_points, group, &version)
        .await?;
    Ok(is_in_memory)
}

#[cfg(test)]
mod tests {
    use super::{FileEntry, FileLimits, MountPoints};

    #[test]
    fn the_volumes_of_a_pod_share_one_limit_and_an_update_counts_once() {
        let file = FileEntry {
            data: vec![0; 30 << 20],
            mode: 0o644,
            owner: None,
        };
        let files = [("file".to_owned(), file)].into();
        let limits = FileLimits::default();
        let fits = ["a", "b", "c", "d", "e", "a"]
            .map(|volume| limits.reserve(volume, &files, &MountPoints::default()).is_ok());
        assert_eq!(fits, [true, true, true, true, false, true]);
    }
}
