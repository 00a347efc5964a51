//! `trireme kubeadm export --to-kubeadm`: hands the cluster back to kubeadm's control plane.
//!
//! Only the last server restores etcd. The others join that etcd without their old data, so there
//! is one cluster.
//!
//! The export is first tried while the server serves. Then the server stops, every write is exported, etcd is restored
//! as a new cluster, and the manifests move back. Until that has finished, the server refuses to start. Its keys and
//! store are set aside, and backups and the history stay. The `etcd.yaml` of the other machines gets a new
//! `--initial-cluster` and `--initial-cluster-state`.

use crate::etcd::{self, Change, Etcd};
use crate::kubeadm::{API_SERVER, Component, ETCD};
use crate::progress::Progress;
use crate::settings::ENCRYPTION_FLAG;
use crate::static_pods::{ALL, STATIC_POD_TIMEOUT, StaticPods, WRITERS};
use crate::{export, handover};
use anyhow::{Context as _, bail, ensure};
use jiff::{SignedDuration, Timestamp};
use std::path::Path;
use support::Env;
use trireme_config::machine::{Directories, Part};
use trireme_config::{api, kubeconfig};
use trireme_host::files::rename;
use trireme_host::steps::{self, Steps};
use trireme_host::{command, files, sudo};
use trireme_machines::access::Access;
use trireme_machines::cli::Target;
use trireme_machines::cli::operations::Export;
use trireme_machines::unfinished::RESTORE_MARKER;
use trireme_machines::{doctor, processes, restore, systemd};

/// Where the data is restored, in etcd's data directory, which may be a mount point.
const STAGE: &str = "trireme-restore";
/// Certificates that end within this time are renewed.
const RENEWAL_WINDOW: SignedDuration = SignedDuration::from_hours(30 * 24);
/// What a renewed certificate must have left. kubeadm's `certificateValidityPeriod` may be shorter than
/// [`RENEWAL_WINDOW`].
const MIN_VALIDITY: SignedDuration = SignedDuration::from_mins(10);

pub async fn run(options: &Export, open: fn(&Target) -> anyhow::Result<Access>) -> anyhow::Result<()> {
    sudo::require_root()?;
    let env = Env::production();
    let directory = options.kubeadm_directory.as_path();
    let mut directories = restore::default_init()?.machine.directories;
    directories.pki = std::path::absolute(&options.target.pki)?;
    let pods = StaticPods(directory);
    pods.check()?;
    let manifest = pods.etcd()?.with_context(|| {
        format!(
            "{} has no etcd.yaml; for an external etcd, use `trireme kubeadm export FILE`",
            directory.display()
        )
    })?;
    ensure!(
        manifest.value("wal-dir").is_none(),
        "etcd has --wal-dir, whose old log would be kept; remove that flag from {}",
        pods.aside(ETCD).display()
    );
    let steps = Steps::begin("moving back to kubeadm:");
    let back = WayBack {
        env: &env,
        steps: &steps,
        pods,
        manifest,
    };
    match &options.join {
        Some(first) => {
            ensure!(
                directories.parts().is_empty(),
                "this machine still belongs to a Trireme cluster; run `trireme leave` first"
            );
            back.join(first).await?;
        }
        None => back.hand_over(directories, || open(&options.target)).await?,
    }
    Progress::clear(directory)?;
    let admin = kubeconfig::read(&directory.join("admin.conf"))?;
    let waiting = handover::wait_for_endpoints(&env, directory, &admin.ca_pem, &admin.credentials);
    steps.step("checking the kubelets' endpoint", waiting).await?;
    steps.finish("kubeadm's control plane runs");
    if options.join.is_none() {
        let api = Component::read(directory, API_SERVER)?;
        let address = api.value("advertise-address").unwrap_or("ADDRESS");
        println!(
            "the other control planes return by\n  trireme kubeadm export --to-kubeadm --join {address}"
        );
    }
    Ok(())
}

struct WayBack<'a> {
    env: &'a Env,
    steps: &'a Steps,
    pods: StaticPods<'a>,
    /// etcd's manifest.
    manifest: Component,
}

impl WayBack<'_> {
    async fn hand_over(
        &self,
        mut directories: Directories,
        open: impl Fn() -> anyhow::Result<Access>,
    ) -> anyhow::Result<()> {
        let directory = self.pods.0;
        let progress = Progress::read(self.pods.0)?;
        if directories.config(Part::Server).exists() {
            directories = directories.as_saved(Some(&directories.server()?), None)?;
        }
        let marker = directories.pki.join(RESTORE_MARKER);
        // A server that may run, such as a restored one, has newer data than etcd.
        if progress == Some(Progress::Exported) && (marker.exists() || directories.parts().is_empty()) {
            // etcd may have taken writes, so there is no going back.
            self.start().await?;
            return handover::retire_server(&directories).await;
        }
        ensure!(
            directories.parts() == [Part::Server],
            "run this on the last server, which must have no agent; the others use --join"
        );
        ensure!(
            !ALL.iter().any(|name| self.pods.is_active(name)),
            "kubeadm's control plane isn't stopped here"
        );
        let access = open()?;
        self.compare_keys(&directories)?;
        if !marker.exists() {
            let members = access
                .members()?
                .context("a cluster with an external store can't be exported")?
                .list()
                .await?;
            let names = members
                .iter()
                .map(|member| member.name.as_str())
                .collect::<Vec<_>>()
                .join(", ");
            ensure!(
                members.len() == 1,
                "the store has the members {names}, so nothing was changed; run `trireme leave` on the others first"
            );
            let trying = async {
                self.stage(&access).await?;
                files::remove_tree(&self.manifest.data_directory()?.join(STAGE))
            };
            self.steps.step("trying the export", trying).await?;
            self.renew_certificates().await?;
        } else {
            ensure!(
                progress == Some(Progress::Exporting),
                "`trireme backup restore` or `import` was interrupted on this machine; run it again"
            );
        }
        Progress::Exporting.save(directory)?;
        let moving = async {
            // The marker keeps the server from starting, even after a reboot.
            files::write(&marker, b"", files::PUBLIC)?;
            self.steps
                .step("stopping the server", processes::stop(&directories.pki))
                .await?;
            let server = directories.server()?;
            let staging = trireme_roles::member::with_store(&server, Box::pin(self.stage(&access)));
            self.steps.step("exporting the last writes", staging).await?;
            let data = self.set_data_aside()?;
            rename(&data.join(STAGE).join("member"), &data.join("member"))?;
            files::remove_tree(&data.join(STAGE))?;
            Progress::Exported.save(directory)?;
            self.start().await
        };
        let Err(error) = moving.await else {
            return handover::retire_server(&directories).await;
        };
        let undoing = async {
            self.pods.stop_all().await?;
            Progress::Exporting.save(directory)?;
            files::remove(&marker)?;
            Progress::clear(directory)?;
            if !systemd::is_installed(&directories.pki, Part::Server) {
                return Ok("`trireme init` starts the server again");
            }
            systemd::restart(Part::Server).map(|()| "the server is starting again")
        };
        Err(match undoing.await {
            Ok(state) => error.context(format!("the move failed; {state}")),
            Err(second) => error.context(format!(
                "the move failed, and couldn't be undone ({second:#}); run it again"
            )),
        })
    }

    /// Fails if kube-apiserver would reject the cluster's certificates or tokens, or couldn't
    /// decrypt its objects.
    fn compare_keys(&self, directories: &Directories) -> anyhow::Result<()> {
        let api = Component::read(self.pods.0, API_SERVER)?;
        for (flag, ours) in [
            ("client-ca-file", Some(directories.pki.join("ca.crt"))),
            (
                "service-account-signing-key-file",
                Some(directories.pki.join("sa.key")),
            ),
            (
                ENCRYPTION_FLAG,
                directories.server()?.protection.encryption_provider_config,
            ),
        ] {
            let theirs = api.value(flag).map(|_| api.file(flag)).transpose()?;
            match ours {
                Some(ours) => ensure!(
                    theirs.as_deref().map(str::trim) == Some(files::read(&ours)?.trim()),
                    "--{flag} of kube-apiserver needs the contents of {}, so nothing was changed",
                    ours.display()
                ),
                None => ensure!(
                    theirs.is_none(),
                    "kube-apiserver has --{flag} and this server doesn't, so nothing was changed"
                ),
            }
        }
        Ok(())
    }

    /// Restores the store's data as those of a new etcd cluster, beside etcd's old data.
    async fn stage(&self, access: &Access) -> anyhow::Result<()> {
        let tool = ["etcdutl", "etcdctl"]
            .into_iter()
            .find(|tool| doctor::is_installed(tool));
        let tool = tool.context("install the etcdutl of your etcd's version, which restores the data")?;
        let name = self.name()?;
        let url = etcd::peer_url(&self.manifest)?;
        let stage = self.manifest.data_directory()?.join(STAGE);
        let scratch = tempfile::tempdir().context("failed to create a temporary directory")?;
        let file = scratch.path().join("snapshot.db");
        export::write(
            access,
            &file,
            Component::read(self.pods.0, API_SERVER)?
                .value("etcd-prefix")
                .unwrap_or("/registry"),
        )
        .await?;
        files::remove_tree(&stage)?;
        let flags = [
            file.display().to_string(),
            format!("--data-dir={}", stage.display()),
            format!("--name={name}"),
            format!("--initial-cluster={name}={url}"),
            format!("--initial-advertise-peer-urls={url}"),
            // With the old cluster's id, a member with old data would be let in.
            format!("--initial-cluster-token={}", self.env.random.uuid()),
        ];
        let words = ["snapshot", "restore"]
            .into_iter()
            .chain(flags.iter().map(String::as_str));
        command::run(tool, &words.into_iter().collect::<Vec<_>>()).map(drop)
    }

    /// Makes this machine's etcd a member of the cluster at `first`, as `kubeadm join` does.
    async fn join(&self, first: &str) -> anyhow::Result<()> {
        self.renew_certificates().await?;
        let local = Etcd::new(self.env, self.pods.0)?;
        let url = etcd::peer_url(&self.manifest)?;
        let other = local.at(&if first.contains(':') {
            first.to_owned()
        } else {
            format!("{first}:2379")
        });
        let own = async || {
            anyhow::Ok(
                other
                    .members()
                    .await?
                    .into_iter()
                    .find(|member| etcd::has_url(member, url)),
            )
        };
        if own().await?.is_none() {
            let is_serving = self.pods.is_active(ETCD) && local.serves().await?;
            ensure!(
                !is_serving,
                "etcd on this machine serves another cluster than that at {first}, so nothing was changed"
            );
            self.pods.stop_all().await?;
            self.set_data_aside()?;
            let add = async || match own().await? {
                Some(_) => Ok(()),
                None => other.change(Change::AddLearner(url)).await,
            };
            self.steps
                .step("adding a member to etcd", steps::until(STATIC_POD_TIMEOUT, add))
                .await?;
        }
        if !self.pods.is_active(ETCD) {
            let mut cluster = Vec::new();
            for member in other.members().await? {
                let name = if etcd::has_url(&member, url) {
                    self.name()?
                } else {
                    &member.name
                };
                cluster.extend(member.peer_ur_ls.iter().map(|url| format!("{name}={url}")));
            }
            let file = self.pods.aside(ETCD);
            files::write_theirs(
                &file,
                joining(&files::read(&file)?, &cluster.join(","))?.as_bytes(),
            )?;
            self.pods.start(&[ETCD])?;
        }
        let promote = async || match own().await?.context("the member has been removed")? {
            member if member.is_learner => other.change(Change::Promote(member.id)).await,
            _ => Ok(()),
        };
        self.steps
            .step(
                "waiting for the member to catch up",
                steps::until(STATIC_POD_TIMEOUT, promote),
            )
            .await?;
        self.start().await
    }

    fn name(&self) -> anyhow::Result<&str> {
        self.manifest.value("name").context("etcd has no --name")
    }

    /// Returns etcd's data directory, which then has no member.
    fn set_data_aside(&self) -> anyhow::Result<std::path::PathBuf> {
        let data = self.manifest.data_directory()?;
        if data.join("member").exists() {
            let aside = data.join(format!(
                "member.before-{}",
                self.env.clock.now().strftime("%Y%m%dT%H%M%S%.3fZ")
            ));
            rename(&data.join("member"), &aside)?;
            println!(
                "  etcd's former data are in {}; delete that when it isn't needed",
                aside.display()
            );
        }
        Ok(data)
    }

    /// Starts the control plane, and waits for its API server.
    async fn start(&self) -> anyhow::Result<()> {
        let etcd = Etcd::new(self.env, self.pods.0)?;
        let api = Component::read(self.pods.0, API_SERVER)?;
        self.pods.start(&[ETCD])?;
        self.steps
            .step(
                "waiting for etcd",
                steps::until(STATIC_POD_TIMEOUT, async || etcd.members().await),
            )
            .await?;
        self.pods.start(&WRITERS)?;
        let admin = kubeconfig::read(&self.pods.0.join("admin.conf"))?;
        let host = api
            .value("advertise-address")
            .context("kube-apiserver has no --advertise-address")?;
        let address = format!("{host}:{}", api.value("secure-port").unwrap_or("6443"));
        let client = api::client(self.env, &[address], &admin.ca_pem, admin.credentials)?;
        self.steps
            .step(
                "waiting for kube-apiserver",
                api::wait_until_ready(&client, STATIC_POD_TIMEOUT),
            )
            .await
    }

    /// Nothing renews kubeadm's certificates while Trireme runs. kubeadm issues and renews them together.
    async fn renew_certificates(&self) -> anyhow::Result<()> {
        let directory = self.pods.0;
        let api = Component::read(self.pods.0, API_SERVER)?;
        let due = |margin: SignedDuration| {
            let api_flags = [
                "tls-cert-file",
                "etcd-certfile",
                "kubelet-client-certificate",
                "proxy-client-cert-file",
            ];
            let all = api_flags.map(|flag| (&api, flag)).into_iter();
            for (component, flag) in
                all.chain(["cert-file", "peer-cert-file"].map(|flag| (&self.manifest, flag)))
            {
                if component.value(flag).is_some()
                    && end_of(&component.file(flag)?)? < self.env.clock.now() + margin
                {
                    return Ok(Some(format!(
                        "--{flag} of {} has expired, or will soon",
                        component.name
                    )));
                }
            }
            anyhow::Ok(None)
        };
        if let Some(reason) = due(RENEWAL_WINDOW)? {
            // kubeadm would renew the kubeconfigs of its own directory, whichever is named.
            ensure!(
                directory == Path::new(crate::kubeadm::DIRECTORY),
                "{reason}; renew it first"
            );
            let renewing = async { command::run("kubeadm", &["certs", "renew", "all"]).context(reason) };
            self.steps
                .step("renewing kubeadm's certificates", renewing)
                .await?;
        }
        if let Some(reason) = due(MIN_VALIDITY)? {
            bail!("{reason}, and kubeadm hasn't renewed it");
        }
        kubeconfig::read(&directory.join("admin.conf")).map(drop)
    }
}

fn end_of(certificate_pem: &str) -> anyhow::Result<Timestamp> {
    let pem = pem::parse(certificate_pem)?;
    let (_, certificate) = x509_parser::parse_x509_certificate(pem.contents())?;
    Ok(Timestamp::from_second(
        certificate.validity().not_after.timestamp(),
    )?)
}

/// Returns etcd's manifest with the flags of a member that joins `cluster`. All other lines stay as they are.
fn joining(manifest: &str, cluster: &str) -> anyhow::Result<String> {
    let flag = regex::Regex::new(r"(?m)^( *- )--initial-cluster=.*$")?;
    let state = regex::Regex::new(r"(?m)^ *- --initial-cluster-state=.*\n")?;
    ensure!(
        flag.is_match(manifest),
        "etcd's manifest has no line `- --initial-cluster=...`"
    );
    let lines = format!("${{1}}--initial-cluster={cluster}\n${{1}}--initial-cluster-state=existing");
    Ok(flag.replace(&state.replace_all(manifest, ""), lines).into_owned())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_member_that_joins_never_founds_a_cluster() {
        let joined =
            "  - etcd\n  - --initial-cluster=a=x,b=y\n  - --initial-cluster-state=existing\n  - --name=b\n";
        for state in ["", "  - --initial-cluster-state=new\n"] {
            let manifest = format!("  - etcd\n{state}  - --initial-cluster=b=y\n  - --name=b\n");
            assert_eq!(super::joining(&manifest, "a=x,b=y").expect("edited"), joined);
        }
        assert!(super::joining("command: [etcd]", "a=x").is_err());
    }
}
