//! The controller that approves CSRs. It checks the requester's permissions with SubjectAccessReviews.

use super::approval::{self, Permission, Verdict};
use super::serving_names::{Owners, addresses, hosts_of_node, hosts_of_service, is_server};
use super::status::awaits_approval;
use controllers_runtime::action::Plan;
use controllers_runtime::object::Key;
use controllers_runtime::runner::{Cache, Context, Controller, Informers, SyncError, Watches};
use futures::future::BoxFuture;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::core::v1::{Endpoints, Node, Service};
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kube::api::{Api, PostParams};
use kubeclient::Index;

/// The name and the only value of the index of the nodes that share their machine with an API server.
const SERVERS: &str = "api-servers";

pub struct CsrApprovingController {
    requests: Cache<CertificateSigningRequest>,
    /// The requests that await approval, by requester.
    waiting: Index<CertificateSigningRequest>,
    nodes: Cache<Node>,
    servers: Index<Node>,
    nodes_by_host: Index<Node>,
    services: Cache<Service>,
    services_by_host: Index<Service>,
    service_ranges: Cache<ServiceCIDR>,
    endpoints: Cache<Endpoints>,
    api_server_names: Vec<String>,
}

impl CsrApprovingController {
    pub fn new(informers: &Informers, api_server_names: &[String]) -> Self {
        Self {
            requests: informers.cache(),
            waiting: informers
                .cache::<CertificateSigningRequest>()
                .index("waiting-user", |request| {
                    request
                        .spec
                        .username
                        .clone()
                        .filter(|_| awaits_approval(request))
                        .into_iter()
                        .collect::<Vec<_>>()
                }),
            nodes: informers.cache(),
            servers: informers.cache::<Node>().index(SERVERS, |node| {
                is_server(node)
                    .then(|| SERVERS.to_owned())
                    .into_iter()
                    .collect::<Vec<_>>()
            }),
            nodes_by_host: informers.cache::<Node>().index("host", hosts_of_node),
            services: informers.cache(),
            services_by_host: informers.cache::<Service>().index("host", hosts_of_service),
            service_ranges: informers.cache(),
            endpoints: informers.cache(),
            api_server_names: api_server_names.to_vec(),
        }
    }

    /// The objects that matter for a request. A node can only ask for its own hosts, so these are the objects
    /// that share a host with it, and the nodes of API servers.
    fn owners(&self, request: &CertificateSigningRequest) -> Owners {
        let name = request
            .spec
            .username
            .as_deref()
            .and_then(|user| user.strip_prefix("system:node:"));
        let own = name.and_then(|name| self.nodes.get(&Key::cluster(name)));
        let hosts = own.as_deref().map(hosts_of_node).unwrap_or_default();
        let sharing = hosts.iter().flat_map(|host| self.nodes_by_host.get(host));
        // Keep only the version of the requester from which the hosts were taken.
        let others = sharing
            .chain(self.servers.get(SERVERS))
            .filter(|node| node.metadata.name.as_deref() != name);
        let named = hosts.iter().filter_map(|host| {
            let mut labels = host.split('.');
            let name = labels.next()?;
            let namespace = labels.next()?;
            self.services.get(&Key::new(namespace, name))
        });
        let addressed = hosts.iter().flat_map(|host| self.services_by_host.get(host));
        Owners {
            nodes: own.into_iter().chain(others).collect(),
            services: named.chain(addressed).collect(),
            service_ranges: self.service_ranges.list(),
            api_endpoints: self.endpoints.get(&Key::new("default", "kubernetes")),
            api_server_names: self.api_server_names.clone(),
        }
    }
}

impl Controller for CsrApprovingController {
    fn name(&self) -> &'static str {
        "certificatesigningrequest-approving-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.requests);
        let waiting = self.waiting.clone();
        watches.on(&self.nodes, move |change| {
            let Some(new) = &change.new else { return Vec::new() };
            let is_same = |old: &Node| is_server(old) == is_server(new) && addresses(old).eq(addresses(new));
            if change.old.as_deref().is_some_and(is_same) {
                return Vec::new();
            }
            let requests = waiting.get(&format!("system:node:{}", change.key));
            requests
                .iter()
                .map(|request| Key::from_meta(&request.metadata))
                .collect()
        });
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            let Some(request) = self.requests.get(key).filter(|request| awaits_approval(request)) else {
                return Ok(Plan::nothing());
            };
            let verdict = approval::verdict(&request, &self.owners(&request));
            let granted = match verdict {
                Verdict::Review(permissions) => first_granted(&context.client, &request, permissions).await?,
                _ => None,
            };
            Ok(approval::plan(&request, &verdict, granted, context.now))
        })
    }
}

async fn first_granted(
    client: &kube::Client,
    request: &CertificateSigningRequest,
    permissions: &[Permission],
) -> Result<Option<Permission>, kube::Error> {
    let reviews = Api::all(client.clone());
    for permission in permissions {
        let review = approval::review(request, *permission);
        let response = reviews.create(&PostParams::default(), &review).await?;
        if response.status.is_some_and(|status| status.allowed) {
            return Ok(Some(*permission));
        }
    }
    Ok(None)
}
