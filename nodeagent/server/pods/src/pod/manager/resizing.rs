//! Passes changes of pods on to their workers. New requests take effect only when the node has room for them.

use super::{ADMISSION, Command, PodManager, Resize, uid};
use k8s_openapi::api::core::v1::Pod;
use nodeagent_core::admission::{ResizePending, allocated, has_same_requests, resize_order, resize_pending};
use std::sync::Arc;
use support::panics;

impl PodManager {
    /// Takes a new version of a pod. A resize is left to [`Self::grant_resizes`].
    /// Returns false if there is no worker.
    pub(super) async fn update(&self, pod: &Arc<Pod>) -> bool {
        {
            let mut workers = self.workers.lock();
            let Some(handle) = workers
                .get_mut(uid(pod))
                .filter(|handle| !handle.commands.is_closed())
            else {
                return false;
            };
            if panics::contain(ADMISSION, || has_same_requests(&handle.pod, pod)) != Ok(true) {
                handle.resize = Some(Resize {
                    desired: Arc::clone(pod),
                    told: None,
                });
                return true;
            }
        }
        self.notify_worker(pod, None).await
    }

    /// Holds a pod to what an earlier agent has granted it, until its resize is decided again.
    pub(super) fn resume_resize(&self, desired: Arc<Pod>) {
        let earlier = || allocated(&desired).filter(|earlier| !has_same_requests(earlier, &desired));
        if let Ok(Some(earlier)) = panics::contain(ADMISSION, earlier)
            && let Some(handle) = self.workers.lock().get_mut(uid(&desired))
        {
            handle.grant(Arc::new(earlier));
            handle.resize = Some(Resize { desired, told: None });
        }
    }

    /// Tries all pending resizes, and leaves room for the `reserved` pods.
    /// Returns whether it has granted one.
    pub(super) async fn grant_resizes(&self, reserved: &[Arc<Pod>]) -> bool {
        let mut queue = Vec::new();
        for handle in self.workers.lock().values() {
            if let Some(Resize { desired, told }) = &handle.resize {
                let order = panics::contain(ADMISSION, || resize_order(desired, &handle.pod)).ok();
                let index = queue.partition_point(|(other, _)| *other <= order);
                queue.insert(
                    index,
                    (
                        order,
                        (Arc::clone(desired), Arc::clone(&handle.pod), told.clone()),
                    ),
                );
            }
        }
        let mut has_granted = false;
        for (_, (desired, granted, told)) in queue {
            let mut others = self.active();
            others.retain(|other| uid(other) != uid(&desired));
            others.extend_from_slice(reserved);
            let check = || resize_pending(&desired, &granted, &others, &self.context.allocatable());
            let pending = panics::contain(ADMISSION, check).unwrap_or_else(|panic| {
                Some(ResizePending {
                    reason: "UnexpectedAdmissionError".to_owned(),
                    message: panic.to_string(),
                })
            });
            has_granted |= pending.is_none();
            if pending.is_none() || pending != told {
                self.notify_worker(&desired, pending).await;
            }
        }
        has_granted
    }

    /// Records the decision on a version of a pod, and sends both to its worker.
    /// Returns false if there is none.
    async fn notify_worker(&self, pod: &Arc<Pod>, resize_pending: Option<ResizePending>) -> bool {
        let granted = self.workers.lock().get_mut(uid(pod)).map(|handle| {
            handle.resize = resize_pending.clone().map(|pending| Resize {
                desired: Arc::clone(pod),
                told: Some(pending),
            });
            if handle.resize.is_none() {
                handle.grant(Arc::clone(pod));
            }
            Arc::clone(&handle.pod)
        });
        let Some(granted) = granted else { return false };
        let command = Command::Pod {
            pod: Arc::clone(pod),
            granted,
            resize_pending,
        };
        self.send(uid(pod), command).await
    }
}
