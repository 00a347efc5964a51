//! Writes to the disks of pods and of images in turn, to find one that is read-only, fails or hangs.

use nodeagent_core::TrialOutcome;
use nodeagent_server_pods::pod::{has_two_disks, kubelet_pods};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::trials::beside;
use rustix::io::Errno;
use std::path::Path;
use std::sync::Arc;
use tokio::time::sleep;

/// The errors of a broken disk or file system. Pods can cause others, such as that of a full disk.
const FAULTS: [Errno; 6] = [
    Errno::ROFS,
    Errno::IO,
    Errno::UCLEAN,
    Errno::BADMSG,
    Errno::NOTCONN,
    Errno::STALE,
];

/// Runs until dropped. Only one write is under way at a time, so a hung disk takes only one thread.
pub(crate) async fn try_disks(context: Arc<Context>) {
    let config = &context.config;
    let mut dirs = vec![config.pods_dir()];
    // The agent may see the directory of the machine's runtime read-only.
    dirs.extend(config.external_runtime.is_none().then(|| config.runtime_dir()));
    if has_two_disks(&context).await.unwrap_or(true) {
        dirs.push(kubelet_pods(&context));
    }
    for dir in dirs.iter().cycle() {
        loop {
            sleep(config.status_interval * config.recheck_slowdown).await;
            let outcome = match beside(context.host.try_write(dir), report_stall(&context, dir)).await {
                Err(error) if Errno::from_io_error(&error).is_some_and(|code| FAULTS.contains(&code)) => {
                    TrialOutcome::Failed(format!("the disk of {} fails: {error}", dir.display()))
                }
                _ => TrialOutcome::Passed,
            };
            context.trials.update(|state| {
                state.disk.record(outcome);
                state.is_disk_slow = false;
            });
            if context.trials.state().disk.is_settled() {
                break;
            }
        }
    }
}

/// First keeps new pods away, which costs the running ones nothing. Only much later, the node isn't Ready.
async fn report_stall(context: &Context, dir: &Path) {
    let trials = &context.trials;
    let limit = context.config.stall_limit;
    let slow = async {
        trials.stalled(limit / 8).await;
        trials.update(|state| state.is_disk_slow = true);
    };
    beside(trials.stalled(limit), slow).await;
    let cause = format!(
        "the disk of {} hasn't completed a write within {} s",
        dir.display(),
        limit.as_secs()
    );
    trials.update(|state| state.disk.record(TrialOutcome::Stalled(cause)));
}
