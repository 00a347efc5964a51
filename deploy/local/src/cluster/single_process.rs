//! Clusters of `trireme up` without `--topology`. The control plane is a single process in the switch's network
//! namespace, and listens on the API endpoint. Each node runs an agent.

use super::{CONTROL_PLANE, Cluster, START_PATIENCE};
use crate::machine;
use crate::profile::Machine;
use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use std::path::PathBuf;
use trireme_config::api;
use trireme_config::pki::Pki;
use trireme_host::files;
use trireme_host::output::explain;
use trireme_host::process::Launch;
use trireme_host::steps::Steps;
use trireme_machines::integrity;
use trireme_machines::token::Token;
use trireme_machines::tokens::{self, TokenRole};

/// How long the bootstrap tokens of the cluster's nodes are valid.
const LOCAL_TOKEN_HOURS: u32 = 1;

impl Cluster {
    pub(super) async fn launch_single_process(&self, steps: &Steps) -> anyhow::Result<()> {
        steps
            .step("creating keys and certificates", async { self.ensure_keys() })
            .await?;
        steps.step("creating the network", self.make_machines()).await?;
        let client = self.client()?;
        steps
            .step("waiting for the API server to be ready", async {
                self.start_control_plane()?;
                self.wait_for_control_plane(&client).await
            })
            .await?;
        steps
            .step("writing the kubeconfig", async { self.write_kubeconfig() })
            .await?;
        steps
            .step("allowing nodes to join", self.start_agents(&client))
            .await?;
        self.wait_for_nodes(steps, &client).await
    }

    fn ensure_keys(&self) -> anyhow::Result<()> {
        let (profile, store) = (&self.profile, self.profile.store());
        // A node gets its token from a running control plane.
        let has_run = profile.nodes.iter().any(|node| self.token_file(node).exists());
        ensure!(
            !has_run || integrity::holds_store(&store),
            "{} holds no store, but cluster `{}` has run before. Restore that directory; {}",
            store.display(),
            profile.name,
            profile.ways_out()
        );
        integrity::check_before_founding(&profile.pki(), &store)?;
        let addresses = [self.profile.control_address().into()];
        Pki::new(&self.profile.pki()).ensure(&addresses, &self.env.random, Timestamp::now())
    }

    pub(super) fn start_control_plane(&self) -> anyhow::Result<()> {
        let profile = &self.profile;
        let text = |path: PathBuf| path.to_string_lossy().into_owned();
        let mut args = [
            "server",
            "--address",
            &profile.control_address().to_string(),
            "--data",
            &text(profile.store()),
            "--pki",
            &text(profile.pki()),
        ]
        .map(str::to_owned)
        .to_vec();
        args.extend(profile.network_flags());
        self.processes.start(&Launch {
            name: CONTROL_PLANE,
            entrance: vec![format!("--net=/run/netns/{}", profile.lan_namespace())],
            program: &self.program,
            args,
            environment: Vec::new(),
        })?;
        Ok(())
    }

    async fn wait_for_control_plane(&self, client: &kube::Client) -> anyhow::Result<()> {
        api::wait_for(START_PATIENCE, || async {
            self.must_run(CONTROL_PLANE)?;
            Ok(api::ready(client).await.map_err(|error| explain(&error)))
        })
        .await
        .with_context(|| {
            format!(
                "failed to wait for the control plane{}",
                self.processes.last_words(CONTROL_PLANE)
            )
        })
    }

    async fn start_agents(&self, client: &kube::Client) -> anyhow::Result<()> {
        let mut token = None;
        for node in &self.profile.nodes {
            let directory = self.profile.directory_of(node);
            // Even a node that has joined before needs a token, if its certificate expired while the cluster was
            // stopped.
            if self.processes.find(&node.name).is_none() {
                let token = match &token {
                    Some(token) => token,
                    None => token.insert(self.create_token(client).await?),
                };
                files::private_directory(&directory)?;
                files::write(&self.token_file(node), token.as_bytes(), files::SECRET)?;
            }
            self.start_agent(node)?;
        }
        Ok(())
    }

    /// Creates a bootstrap token with which nodes can join.
    async fn create_token(&self, client: &kube::Client) -> anyhow::Result<String> {
        let random = &self.env.random;
        let token = Token::new(random, String::new(), false);
        tokens::put(client, random, &token, TokenRole::Node, LOCAL_TOKEN_HOURS, None).await?;
        Ok(token.bootstrap())
    }

    fn token_file(&self, node: &Machine) -> PathBuf {
        self.profile.directory_of(node).join("join-token")
    }

    pub(super) fn start_agent(&self, node: &Machine) -> anyhow::Result<()> {
        self.give_images(node)?;
        let profile = &self.profile;
        let text = |path: PathBuf| path.to_string_lossy().into_owned();
        let mut args = vec!["agent".to_owned()];
        for (flag, value) in [
            ("--name", node.name.clone()),
            ("--address", profile.address_of(node).to_string()),
            ("--server", profile.api_address()),
            ("--ca", text(profile.pki().join("ca.crt"))),
            ("--token-file", text(self.token_file(node))),
            ("--data", text(profile.directory_of(node))),
            ("--run", text(profile.run_directory_of(node))),
        ] {
            args.extend([flag.to_owned(), value]);
        }
        args.extend(profile.network_flags());
        args.extend(profile.cni_flags());
        for mirror in &profile.registry_mirrors {
            args.extend(["--registry-mirror".to_owned(), mirror.clone()]);
        }
        self.processes.start(&Launch {
            name: &node.name,
            entrance: machine::entrance(profile, node),
            program: &self.program,
            environment: Vec::new(),
            args,
        })?;
        Ok(())
    }
}
