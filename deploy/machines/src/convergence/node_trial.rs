//! Judges a node's new settings: by a forecast before its restart, and by a sandbox afterwards.

use crate::regression::TRIAL_TIMEOUT;
use crate::setup::as_node;
use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, ListParams};
use nodeagent_server::{NodeAgentConfig, SandboxReport, TrialOutcome, harm_of_change};
use support::Env;
use tokio::time::timeout;
use trireme_config::flags::Agent;
use trireme_config::{api, configuration};
use trireme_host::output::explain;

/// One failure may be chance. With a third, the node wouldn't be Ready, and its pods would lose their traffic.
const MAX_FAILURES: u32 = 2;

/// Returns why the node, which runs with `present`, must not restart as `next`.
pub(super) async fn objection(
    env: &Env,
    client: &kube::Client,
    present: &NodeAgentConfig,
    next: &Agent,
) -> anyhow::Result<Option<String>> {
    let next = match configuration::agent(next) {
        Ok(next) => next,
        Err(error) => return Ok(Some(explain(&error))),
    };
    let own = ListParams::default().fields(&format!("spec.nodeName={}", present.node_name));
    let pods = api::bounded(Api::<Pod>::all(client.clone()).list(&own)).await?;
    let node = api::bounded(Api::<Node>::all(client.clone()).get(&present.node_name)).await?;
    Ok(harm_of_change(env, present, &next, node, pods.items).await)
}

/// Waits until the agent that started at `since` has reported. With `sandboxes`, it must also start one, and
/// be Ready.
pub(super) async fn run(
    env: &Env,
    agent: &Agent,
    since: Timestamp,
    sandboxes: Option<&SandboxReport>,
) -> anyhow::Result<()> {
    let check = || async {
        let client = as_node(env, agent)?.context("it has no certificate")?;
        let ready = api::ready_condition(&client, &agent.name).await??;
        ensure!(
            api::is_reported(&ready, since, env.clock.now()),
            api::NotReady::Outdated
        );
        if sandboxes.is_some() {
            api::is_true(ready)?;
        }
        Ok(())
    };
    let reporting = async {
        let attempt = || async { Ok(check().await.map_err(|error| explain(&error))) };
        api::wait_for(TRIAL_TIMEOUT, attempt)
            .await
            .context("it didn't become ready")
    };
    let starting = async {
        let Some(report) = sandboxes else { return Ok(()) };
        timeout(TRIAL_TIMEOUT, sandbox_starts(report))
            .await
            .context("it has started no sandbox")?
    };
    tokio::try_join!(reporting, starting).map(drop)
}

async fn sandbox_starts(report: &SandboxReport) -> anyhow::Result<()> {
    let mut outcomes = report.subscribe();
    let mut failures = 0;
    loop {
        match outcomes.borrow_and_update().clone() {
            Some(TrialOutcome::Passed) => return Ok(()),
            Some(TrialOutcome::Failed(cause)) if failures + 1 >= MAX_FAILURES => {
                bail!("no pod can start: {cause}")
            }
            Some(_) => failures += 1,
            None => {}
        }
        outcomes.changed().await?;
    }
}

#[cfg(test)]
mod tests {
    use super::{SandboxReport, TrialOutcome, sandbox_starts};

    #[tokio::test]
    async fn the_second_sandbox_decides_after_a_failure() {
        let failed = || Some(TrialOutcome::Failed("no cgroup".to_owned()));
        for (second, passes) in [(failed(), false), (Some(TrialOutcome::Passed), true)] {
            let report = SandboxReport::new(failed());
            let (verdict, _) =
                tokio::join!(biased; sandbox_starts(&report), async { report.send_replace(second) });
            assert_eq!(verdict.is_ok(), passes);
        }
    }
}
