//! Measures the volumes and logs of pods.
//!
//! Walking a directory is expensive, and a network file system may never respond. So each measurement runs in
//! its own task, at most once at a time, and its result is used for a minute, as in the kubelet.

use futures::future::join_all;
use nodeagent_core::{MountedVolume, claim_name, has_files};
use nodeagent_server_host::host::{DiskLoad, DiskUsage};
use nodeagent_server_pods::pod::{PodView, mounted_volumes, volume_driver, volume_plugin};
use nodeagent_server_runtime::context::Context;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use support::panics::{self, Panicked};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

const MAX_AGE: Duration = Duration::from_secs(60);
/// How long a request waits for a measurement before it uses the previous one.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The file system of a directory, and the part of it that counts as used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Measured {
    pub disk: DiskLoad,
    pub used: DiskUsage,
}

pub(super) struct MeasuredVolume {
    pub name: String,
    pub claim: Option<String>,
    /// Whether the volume counts as the pod's ephemeral storage.
    pub is_ephemeral: bool,
    pub measured: Measured,
}

/// The measurements, by directory.
#[derive(Default)]
pub(super) struct Disks(Mutex<BTreeMap<PathBuf, Measurement>>);

struct Measurement {
    started: Instant,
    task: AbortOnDropHandle<Result<(), Panicked>>,
    result: watch::Receiver<Option<Measured>>,
}

impl Disks {
    /// Measures the pod's volumes, or only its claims. Host paths and images have no statistics, as upstream.
    pub async fn volumes(&self, context: &Context, view: &PodView, only_claims: bool) -> Vec<MeasuredVolume> {
        let model = &view.model;
        let mounted = &mounted_volumes(context, &context.pod_dir(&model.uid)).await;
        let volumes = model.volumes().map(|volume| async move {
            let mounted = mounted.get(&volume.name)?;
            let claim = claim_name(model, volume);
            if (only_claims && claim.is_none()) || volume.host_path.is_some() || volume.image.is_some() {
                return None;
            }
            let is_own = volume.empty_dir.is_some() || has_files(volume);
            let measured = if volume_plugin(volume, Some(mounted)) == "kubernetes.io/csi" {
                self.query_driver(context, &model.uid, mounted).await?
            } else {
                self.measure(context, PathBuf::from(&mounted.path), is_own)
                    .await?
            };
            Some(MeasuredVolume {
                name: volume.name.clone(),
                claim,
                is_ephemeral: is_own && (!mounted.in_memory || mounted.source.is_some()),
                measured,
            })
        });
        join_all(volumes).await.into_iter().flatten().collect()
    }

    /// Measures the logs of each of the pod's containers, by name.
    pub async fn logs(&self, context: &Context, view: &PodView) -> BTreeMap<String, Measured> {
        let logs = view.model.containers.iter().map(|container| async {
            let directory = context.log_dir(&view.model).join(container.name());
            Some((
                container.name().to_owned(),
                self.measure(context, directory, true).await?,
            ))
        });
        join_all(logs).await.into_iter().flatten().collect()
    }

    /// Forgets the results that are too old to be used.
    pub fn prune(&self) {
        self.0
            .lock()
            .retain(|_, known| !known.task.is_finished() || known.started.elapsed() < MAX_AGE * 10);
    }

    /// With `walk`, only the directory's own files count as used, and otherwise those of the
    /// whole file system.
    async fn measure(&self, context: &Context, directory: PathBuf, walk: bool) -> Option<Measured> {
        let host = Arc::clone(&context.host);
        self.cached(directory.clone(), async move {
            let disk = host.file_system(&directory).await?;
            let used = if walk {
                host.directory_usage(&directory).await
            } else {
                disk.used()
            };
            Some(Measured { disk, used })
        })
        .await
    }

    async fn query_driver(&self, context: &Context, uid: &str, mounted: &MountedVolume) -> Option<Measured> {
        let (driver, handle) = volume_driver(context, uid, mounted).await?;
        let path = mounted.mount_point().to_owned();
        self.cached(PathBuf::from(&path), async move {
            let usage = driver.usage(&handle, &path).await;
            let usage =
                usage.inspect_err(|error| tracing::debug!(%path, %error, "failed to measure a volume"));
            usage.ok()?.map(|(disk, used)| Measured { disk, used })
        })
        .await
    }

    async fn cached(
        &self,
        directory: PathBuf,
        measure: impl Future<Output = Option<Measured>> + Send + 'static,
    ) -> Option<Measured> {
        let mut result = {
            let mut all = self.0.lock();
            match all.get(&directory) {
                Some(known) if !known.task.is_finished() || known.started.elapsed() < MAX_AGE => {
                    known.result.clone()
                }
                known => {
                    let (sender, result) = watch::channel(known.and_then(|known| *known.result.borrow()));
                    let task = panics::spawn("disk statistics", async move {
                        sender.send_replace(measure.await);
                    });
                    let measurement = Measurement {
                        started: Instant::now(),
                        task: AbortOnDropHandle::new(task),
                        result: result.clone(),
                    };
                    all.insert(directory, measurement);
                    result
                }
            }
        };
        let _still_running = timeout(MEASUREMENT_TIMEOUT, result.changed()).await;
        *result.borrow()
    }
}

#[cfg(test)]
mod tests {
    use super::{DiskLoad, DiskUsage, Disks, MAX_AGE, Measured};
    use std::future::{pending, ready};

    #[tokio::test(start_paused = true)]
    async fn a_file_system_that_hangs_keeps_its_last_result_and_is_not_asked_again() {
        let disks = Disks::default();
        let using = |bytes| {
            Some(Measured {
                disk: DiskLoad::default(),
                used: DiskUsage { bytes, inodes: 1 },
            })
        };
        assert_eq!(disks.cached("v".into(), ready(using(1))).await, using(1));
        assert_eq!(disks.cached("v".into(), ready(using(2))).await, using(1));
        tokio::time::advance(MAX_AGE).await;
        assert_eq!(disks.cached("v".into(), ready(using(3))).await, using(3));
        tokio::time::advance(MAX_AGE).await;
        assert_eq!(disks.cached("v".into(), pending()).await, using(3));
        tokio::time::advance(MAX_AGE * 20).await;
        disks.prune();
        assert_eq!(disks.cached("v".into(), ready(using(4))).await, using(3));
    }
}
