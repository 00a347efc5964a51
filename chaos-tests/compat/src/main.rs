//! Compares Trireme with Kubernetes, through programs of upstream that the caller provides. See `README.md`.

mod apidiff;
mod e2e;
mod matrix;
mod nodediff;
mod run;

use clap::Parser;
use test_harness::isolation::Isolation;
use test_harness::nonblocking::interruptible;

#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Send the same requests to kube-apiserver and to Trireme, and count the responses that are alike
    Apidiff(apidiff::Options),
    /// Run upstream's end-to-end tests on a new local cluster
    E2e(e2e::Options),
    /// Run applications through faults on Trireme and on Kubernetes, and count the requests that fail
    Matrix(matrix::Options),
    /// Run the same scenarios on a kubelet and on the agent, and count those that are alike
    Nodediff(nodediff::Options),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let task = Task::parse();
    match task {
        // Storage tests enter the mounts of process 1, which must not be the machine's.
        Task::E2e(_) => Isolation::Processes.enter()?,
        // No machine outlives the task.
        Task::Matrix(_) => Isolation::Processes.enter()?,
        _ => Isolation::Network.enter()?,
    }
    let work = async {
        match &task {
            Task::Apidiff(options) => apidiff::run(options).await,
            Task::E2e(options) => e2e::run(options).await,
            Task::Matrix(options) => matrix::run(options).await,
            Task::Nodediff(options) => nodediff::run(options).await,
        }
    };
    interruptible(work).await
}
