//! Writes the committed files that describe upstream's interfaces. `README.md` lists them with their inputs.

mod constraints;
mod contracts;
#[cfg(feature = "definitions")]
mod definitions;
mod discovery;
mod protobuf;
mod schema;
mod server;
mod startup;

use anyhow::{Context as _, bail, ensure};
use clap::{Parser, Subcommand};
use server::Server;
use std::path::{Path, PathBuf};

#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
struct Options {
    #[command(subcommand)]
    task: Task,
    /// Write below this directory instead of the repository; the server may then have any version
    #[arg(long, global = true, value_name = "DIRECTORY")]
    out: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Task {
    /// Write proto/etcd and proto/cri
    #[command(name = "gen-proto")]
    Proto {
        /// The source of etcd, for proto/etcd
        #[arg(long, value_name = "DIRECTORY", required_unless_present = "kubernetes")]
        etcd: Option<PathBuf>,
        /// The source of Kubernetes, for proto/cri
        #[arg(long, value_name = "DIRECTORY")]
        kubernetes: Option<PathBuf>,
    },
    /// Write the tables in lib/kubeschema/data
    #[command(name = "gen-kubeschema")]
    Kubeschema {
        /// The source of Kubernetes, for schema.txt
        #[arg(long, value_name = "DIRECTORY", required_unless_present = "kubeconfig")]
        kubernetes: Option<PathBuf>,
        /// Access to a kube-apiserver, for discovery.txt and startup.json
        #[arg(long, value_name = "FILE")]
        kubeconfig: Option<PathBuf>,
    },
    /// Write the required fields, defaults and enums of the OpenAPI documents
    #[command(name = "gen-openapi")]
    Openapi {
        /// Access to a kube-apiserver
        #[arg(long, value_name = "FILE")]
        kubeconfig: Option<PathBuf>,
        /// Instead, a directory with its saved OpenAPI v3 documents
        documents: Option<PathBuf>,
    },
    /// Write the OpenAPI definitions of built-in types
    #[cfg(feature = "definitions")]
    #[command(name = "gen-definitions")]
    Definitions,
}

fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    // Nothing is written before all inputs have been read.
    for (path, text) in generate(&options)? {
        let path = options.out.as_deref().unwrap_or(Path::new(".")).join(path);
        // A new modification time alone would make cargo rebuild most of the workspace.
        if std::fs::read_to_string(&path).is_ok_and(|old| old == text) {
            println!("unchanged {}", path.display());
            continue;
        }
        path.parent()
            .map_or(Ok(()), std::fs::create_dir_all)
            .and_then(|()| std::fs::write(&path, text))
            .with_context(|| format!("failed to write {}", path.display()))?;
        println!("wrote {}", path.display());
    }
    Ok(())
}

/// Returns the texts of the task's files, with their paths in the repository.
fn generate(options: &Options) -> anyhow::Result<Vec<(PathBuf, String)>> {
    let mut files = Vec::new();
    match &options.task {
        #[cfg(feature = "definitions")]
        Task::Definitions => files.push((
            "apiserver/definitions/definitions.txt".into(),
            definitions::table(),
        )),
        Task::Proto { etcd, kubernetes } => {
            if let Some(source) = etcd {
                for package in contracts::ETCD_PACKAGES {
                    let path = format!("proto/etcd/{package}.proto");
                    files.push((path.into(), contracts::etcd(source, package)?));
                }
            }
            if let Some(source) = kubernetes {
                files.push(("proto/cri/runtime.proto".into(), contracts::cri(source)?));
            }
        }
        Task::Kubeschema {
            kubernetes,
            kubeconfig,
        } => {
            let data = Path::new("lib/kubeschema/data");
            if let Some(source) = kubernetes {
                let messages = schema::messages(source)?;
                let swagger = read(&source.join("api/openapi-spec/swagger.json"))?;
                let swagger = serde_json::from_str(&swagger).context("failed to parse swagger.json")?;
                let presence = read(&data.join("presence.txt"))?;
                files.push((
                    data.join("schema.txt"),
                    schema::table(&messages, &swagger, &presence)?,
                ));
            }
            if let Some(kubeconfig) = kubeconfig {
                let server = connect(kubeconfig, options)?;
                files.push((data.join("discovery.txt"), discovery::table(&server)?));
                files.push((data.join("startup.json"), startup::objects(&server)?));
            }
        }
        Task::Openapi {
            kubeconfig,
            documents,
        } => {
            let table = constraints::table(&match (kubeconfig, documents) {
                (Some(kubeconfig), None) => constraints::served_documents(&connect(kubeconfig, options)?)?,
                (None, Some(directory)) => constraints::saved_documents(directory)?,
                _ => bail!("give either --kubeconfig or a directory"),
            })?;
            files.push(("apiserver/core/src/openapi/constraints.txt".into(), table));
        }
    }
    Ok(files)
}

/// Keeps the tables of the repository at the version of the types of `k8s-openapi`.
fn connect(kubeconfig: &Path, options: &Options) -> anyhow::Result<Server> {
    let server = Server::new(kubeconfig);
    if options.out.is_none() {
        let minor = server.minor_version()?;
        ensure!(
            read(Path::new("Cargo.toml"))?.contains(&format!("\"v1_{minor}\"")),
            "the server is Kubernetes 1.{minor}, but Cargo.toml selects another version of k8s-openapi's types; \
             change that first, or use --out"
        );
    }
    Ok(server)
}

fn read(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("failed to read {}", path.display()))
}
