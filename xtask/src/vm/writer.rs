//! A client that writes to the API all the time, through `trireme balancer` on a machine.

use super::machine::Machine;
use super::report::wait;
use anyhow::{Context as _, ensure};
use std::time::Duration;

/// Each attempt leaves a line in one of two files, so none is lost to a retry.
const SCRIPT: &str = r#"
while [ ! -e stop ]; do
    began=$(date +%s%N)
    if kubectl --kubeconfig admin.conf --server https://127.0.0.1:6443 --request-timeout 60s create configmap "w$began" 2>>failed >/dev/null
    then echo "$began $(date +%s%N)" >>written; else echo "w$began" >>failed; fi
    sleep 0.2
done
"#;

/// An acknowledged write, with the times of its `kubectl` since the Unix epoch.
pub struct Write {
    began: Duration,
    pub ended: Duration,
}

impl Write {
    fn parse(line: &str) -> Option<Self> {
        let time = |text: &str| text.parse().ok().map(Duration::from_nanos);
        let (began, ended) = line.split_once(' ')?;
        Some(Self {
            began: time(began)?,
            ended: time(ended)?,
        })
    }
}

pub struct Writer<'a>(&'a Machine<'a>);

impl<'a> Writer<'a> {
    /// Starts writing from `client`, which isn't a server, to a cluster of three servers.
    pub fn start(server: &Machine, client: &'a Machine<'a>) -> anyhow::Result<Self> {
        client.query("sudo rm -f stop; : | sudo tee written failed")?;
        client.run_with_input(
            "cat > admin.conf",
            &server.query("sudo cat /etc/trireme/admin.conf")?,
        )?;
        client.run_with_input("cat > write.sh", SCRIPT)?;
        let start = "sudo systemd-run --quiet --collect --same-dir --setenv=HOME=/root --unit";
        client.run(&format!(
            "{start} balancer trireme balancer --kubeconfig admin.conf"
        ))?;
        wait("the balancer knows all servers", || {
            client.query(
                "sudo journalctl _SYSTEMD_INVOCATION_ID=$(systemctl show --value -p InvocationID balancer) | grep -E 'servers=.*,.*,'",
            )
        })?;
        client.run(&format!("{start} writer sh write.sh"))?;
        Ok(Self(client))
    }

    /// Waits until `count` writes have been acknowledged.
    pub fn wait_for(&self, count: usize) -> anyhow::Result<()> {
        let has_written = format!("test $(wc -l < written) -ge {count}");
        wait("the client has written", || self.0.query(&has_written)).map(drop)
    }

    /// Returns the acknowledged writes in their order, and the errors of the others.
    pub fn stop(self) -> anyhow::Result<(Vec<Write>, String)> {
        let client = self.0;
        client.query("touch stop")?;
        wait("the client has ended", || {
            client.query("! systemctl is-active writer")
        })?;
        client.query("sudo systemctl stop balancer")?;
        let written: Option<Vec<Write>> = client.query("cat written")?.lines().map(Write::parse).collect();
        let written = written.context("failed to read the list of writes")?;
        ensure!(!written.is_empty(), "no write was made");
        Ok((written, client.query("cat failed")?))
    }
}

/// Returns for each write whether the cluster of `server` has it.
pub fn find(server: &Machine, writes: &[Write]) -> anyhow::Result<Vec<bool>> {
    let stored = server.query("sudo kubectl --kubeconfig /etc/trireme/admin.conf get configmaps -o name")?;
    let is_stored = |write: &Write| stored.contains(&format!("configmap/w{}\n", write.began.as_nanos()));
    Ok(writes.iter().map(is_stored).collect())
}

/// Runs `change` while `client` writes. No write may fail or be lost.
pub fn while_writing<T>(
    server: &Machine,
    client: &Machine,
    change: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let writer = Writer::start(server, client)?;
    let changed = change();
    let enough = changed.is_ok().then(|| writer.wait_for(30));
    let (written, failed) = writer.stop()?;
    let changed = changed?;
    enough.transpose()?;
    let lost = find(server, &written)?
        .iter()
        .filter(|is_stored| !**is_stored)
        .count();
    let mut times = Vec::from_iter(
        written
            .iter()
            .map(|write| write.ended.saturating_sub(write.began)),
    );
    times.sort();
    println!(
        "{} writes were acknowledged, and {lost} of them are lost; kubectl took {:.0?} in the median, and at most {:.0?}",
        written.len(),
        times[times.len() / 2],
        times[times.len() - 1]
    );
    ensure!(lost == 0, "writes are lost");
    ensure!(failed.is_empty(), "writes have failed: {failed}");
    Ok(changed)
}
