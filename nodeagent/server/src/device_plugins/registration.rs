//! Registers device plugins, and watches their devices until they disconnect.

use super::DevicePlugins;
use super::plugin::Plugin;
use crate::context::Context;
use crate::unix_server;
use nodeagent_core::is_extended_resource;
use proto::device_plugin::registration_server::{Registration, RegistrationServer};
use proto::device_plugin::{Empty, RegisterRequest};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use support::panics;
use tokio::task::JoinSet;
use tonic::{Request, Response, Status};

const VERSION: &str = "v1beta1";

/// A plugin that has registered.
pub(super) struct Registered {
    /// The sequence number. Later registrations have greater numbers.
    pub number: u64,
    pub resource: String,
    pub plugin: Plugin,
}

/// Serves the registration socket and watches the devices of each registered plugin, until dropped.
pub(crate) async fn run(context: Arc<Context>) {
    let mut registered = context.device_plugins.registered.lock().await;
    let watch_all = async {
        let mut watches = JoinSet::new();
        loop {
            tokio::select! {
                Some(registered) = registered.recv() => {
                    let context = Arc::clone(&context);
                    watches.spawn(async move {
                        panics::supervise("device plugin", || watch_devices(&context, &registered)).await;
                    });
                }
                Some(_) = watches.join_next(), if !watches.is_empty() => {}
            }
        }
    };
    let ((), ()) = tokio::join!(serve(&context), watch_all);
}

async fn serve(context: &Arc<Context>) {
    let dir = context.config.kubelet_dir.join("device-plugins");
    let service = RegistrationServer::new(Service {
        context: Arc::clone(context),
        dir: dir.clone(),
    });
    unix_server::serve(context, &dir, service).await;
}

async fn watch_devices(context: &Context, from: &Registered) {
    let plugins = &context.device_plugins;
    match from.plugin.devices().await {
        Ok(mut lists) => {
            while let Ok(Some(list)) = lists.message().await {
                plugins.listed(context, from, list.devices).await;
            }
        }
        Err(error) => {
            tracing::warn!(resource = from.resource, %error, "failed to watch the devices of a device plugin");
        }
    }
    plugins.gone(context, from);
}

impl DevicePlugins {
    /// Registers the plugin at `socket`.
    ///
    /// # Errors
    /// When its version or resource name is invalid, or it can't be reached.
    pub async fn register(&self, versions: &[String], resource: &str, socket: &Path) -> Result<(), Status> {
        static REGISTRATIONS: AtomicU64 = AtomicU64::new(1);
        if !versions.iter().any(|version| version == VERSION) {
            return Err(Status::invalid_argument(format!(
                "requested API version {:?} is not supported by this node; it supports {VERSION:?}",
                versions.join(", ")
            )));
        }
        if !is_extended_resource(resource) {
            let text = format!("the ResourceName {resource:?} is invalid");
            return Err(Status::invalid_argument(text));
        }
        let plugin = Plugin::connect(socket).await?;
        let registered = Registered {
            number: REGISTRATIONS.fetch_add(1, Ordering::Relaxed),
            resource: resource.to_owned(),
            plugin,
        };
        let sent = self.registrations.send(registered).await;
        sent.map_err(|_| Status::unavailable("the node agent is stopping"))
    }
}

#[derive(Clone)]
struct Service {
    context: Arc<Context>,
    dir: PathBuf,
}

#[tonic::async_trait]
impl Registration for Service {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
        let request = request.into_inner();
        let socket = self.dir.join(&request.endpoint);
        let plugins = &self.context.device_plugins;
        let registered = plugins
            .register(&[request.version], &request.resource_name, &socket)
            .await;
        if let Err(error) = &registered {
            tracing::warn!(resource = request.resource_name, %error, "failed to register a device plugin");
        }
        registered.map(|()| Response::new(Empty {}))
    }
}
