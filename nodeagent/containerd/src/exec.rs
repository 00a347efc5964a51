//! Runs a command in a container, with named pipes that lead straight to the container's shim.
//!
//! containerd's CRI plugin closes a command's input as soon as the command closes one of its outputs
//! (`ExecIO.Attach` in `internal/cri/io/exec_io.go`, from 1.6 to 2.4). So `exec cat >FILE` would get only the
//! beginning of its input, and still succeed.

use crate::client::Client;
use crate::error::{Error, Result};
use prost_types::Any;
use proto::containerd::services::containers::v1::{GetContainerRequest, containers_client::ContainersClient};
use proto::containerd::services::tasks::v1::{self as tasks, tasks_client::TasksClient};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::unix::pipe;
use tonic::transport::Channel;

const PROCESS_TYPE: &str = "types.containerd.io/opencontainers/runtime-spec/1/Process";
/// How long the shim may take to open the input of a command that it has started.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);

/// The part of a container's OCI spec that a further process inherits.
#[derive(Deserialize)]
struct Spec {
    process: ProcessSpec,
}

#[derive(Deserialize, Serialize)]
struct ProcessSpec {
    args: Vec<String>,
    #[serde(default)]
    terminal: bool,
    /// The user, the environment, the capabilities and all else that restricts the container.
    #[serde(flatten)]
    inherited: Map<String, Value>,
}

/// The standard streams of a command. Its input ends when `stdin` is dropped.
pub struct Pipes {
    pub stdin: pipe::Sender,
    pub stdout: pipe::Receiver,
    pub stderr: pipe::Receiver,
}

/// A command that containerd knows. It is forgotten only after [`Process::wait`], or with its container.
pub struct Process {
    client: Client,
    name: tasks::ProcessRequest,
}

/// A named pipe, whose name is removed on drop.
struct Fifo(PathBuf);

impl Client {
    /// Starts `command` without a terminal. The shim must see `directory`, in which the pipes have their names
    /// until both sides have opened them.
    pub async fn exec(
        &self,
        container: &str,
        command: &[String],
        directory: &Path,
    ) -> Result<(Process, Pipes)> {
        let spec = self.process_spec(container, command).await?;
        let id = self.env.random.uuid().to_string();
        let fifo = |stream: &str| Fifo::create(directory.join(format!("exec-{id}-{stream}")));
        let (stdin, stdout, stderr) = (fifo("stdin")?, fifo("stdout")?, fifo("stderr")?);
        let outputs = (stdout.open_to_read()?, stderr.open_to_read()?);
        let process = Process {
            client: self.clone(),
            name: tasks::ProcessRequest {
                container_id: container.to_owned(),
                exec_id: id.clone(),
            },
        };
        let request = self.request(tasks::ExecProcessRequest {
            container_id: container.to_owned(),
            stdin: stdin.name(),
            stdout: stdout.name(),
            stderr: stderr.name(),
            spec: Some(spec),
            exec_id: id.clone(),
        });
        process.tasks().exec(request).await?;
        match process.start(&stdin).await {
            Ok(stdin) => {
                let (stdout, stderr) = outputs;
                Ok((
                    process,
                    Pipes {
                        stdin,
                        stdout,
                        stderr,
                    },
                ))
            }
            Err(error) => {
                process.delete().await;
                Err(error)
            }
        }
    }

    async fn process_spec(&self, container: &str, command: &[String]) -> Result<Any> {
        let request = self.request(GetContainerRequest {
            id: container.to_owned(),
        });
        let record = ContainersClient::new(self.channel.clone()).get(request).await?;
        let spec = record.into_inner().container.and_then(|record| record.spec);
        let invalid = |error| Error::Json("the container's spec".to_owned(), error);
        let Spec { process } = serde_json::from_slice(&spec.unwrap_or_default().value).map_err(invalid)?;
        let process = ProcessSpec {
            args: command.to_vec(),
            terminal: false,
            ..process
        };
        Ok(Any {
            type_url: PROCESS_TYPE.to_owned(),
            value: serde_json::to_vec(&process).map_err(invalid)?,
        })
    }
}

impl Process {
    /// Waits until the command has ended, and returns its exit code. Read its outputs to their end first, because
    /// the shim drops what is left.
    pub async fn wait(self) -> Result<u32> {
        let ended = self.tasks().wait(self.client.request(self.name.clone())).await;
        self.delete().await;
        Ok(ended?.into_inner().exit_status)
    }

    async fn start(&self, stdin: &Fifo) -> Result<pipe::Sender> {
        self.tasks().start(self.client.request(self.name.clone())).await?;
        let stdin = stdin.open_to_write().await?;
        // The shim has a writing end of its own. Without it, the input ends when ours is closed, also by a crash.
        let request = self.client.request(tasks::CloseIoRequest {
            container_id: self.name.container_id.clone(),
            exec_id: self.name.exec_id.clone(),
            stdin: true,
        });
        self.tasks().close_io(request).await?;
        Ok(stdin)
    }

    async fn delete(self) {
        let request = self.client.request(self.name.clone());
        if let Err(error) = self.tasks().delete_process(request).await {
            tracing::debug!(%error, "failed to delete the record of a command");
        }
    }

    fn tasks(&self) -> TasksClient<Channel> {
        TasksClient::new(self.client.channel.clone())
    }
}

impl Fifo {
    fn create(path: PathBuf) -> io::Result<Self> {
        mknodat(CWD, &path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
        Ok(Self(path))
    }

    fn name(&self) -> String {
        self.0.to_string_lossy().into_owned()
    }

    fn open_to_read(&self) -> io::Result<pipe::Receiver> {
        pipe::OpenOptions::new().open_receiver(&self.0)
    }

    /// Waits for the reader, which the shim opens in the background. A reader that came after an empty input had
    /// been closed would wait for ever.
    async fn open_to_write(&self) -> io::Result<pipe::Sender> {
        let opening = async {
            loop {
                match pipe::OpenOptions::new().open_sender(&self.0) {
                    Err(error) if Errno::from_io_error(&error) == Some(Errno::NXIO) => {}
                    opened => return opened,
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(OPEN_TIMEOUT, opening).await?
    }
}

impl Drop for Fifo {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.0) {
            tracing::warn!(%error, "failed to remove the pipe of a command");
        }
    }
}
