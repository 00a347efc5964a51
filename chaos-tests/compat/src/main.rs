//! Compares Trireme with Kubernetes, through programs of upstream that the caller provides. See `README.md`.

mod apidiff;
mod e2e;
mod nodediff;
mod run;

use clap::Parser;

#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Send the same requests to kube-apiserver and to Trireme, and count the responses that are alike
    Apidiff(apidiff::Options),
    /// Run upstream's end-to-end tests on a new local cluster
    E2e(e2e::Options),
    /// Run the same scenarios on a kubelet and on the agent, and count those that are alike
    Nodediff(nodediff::Options),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let task = Task::parse();
    chaos_load::isolate()?;
    let work = async {
        match &task {
            Task::Apidiff(options) => apidiff::run(options).await,
            Task::E2e(options) => e2e::run(options).await,
            Task::Nodediff(options) => nodediff::run(options).await,
        }
    };
    // Dropping the work ends its servers.
    tokio::select! {
        outcome = work => outcome,
        _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
    }
}
