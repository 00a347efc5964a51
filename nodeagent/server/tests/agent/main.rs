//! The node agent and its network, on fakes and on the real kernel and runtime.

mod device_drivers;
mod device_plugins;
mod node;
mod on_containerd;
mod on_fakes;
mod pod_routes;
mod service_proxy;
mod storage_drivers;
