//! The controller that approves CSRs. It checks the requester's permissions with SubjectAccessReviews.

use super::approval::{self, Permission, Verdict};
use super::serving_names::{Owners, addresses, is_server};
use super::status::awaits_approval;
use crate::action::Plan;
use crate::object::Key;
use crate::runner::{Cache, Context, Controller, Informers, SyncError, Watches};
use futures::future::BoxFuture;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::core::v1::{Endpoints, Node, Service};
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kube::api::{Api, PostParams};

pub struct CsrApprovingController {
    requests: Cache<CertificateSigningRequest>,
    nodes: Cache<Node>,
    services: Cache<Service>,
    service_ranges: Cache<ServiceCIDR>,
    endpoints: Cache<Endpoints>,
    api_server_names: Vec<String>,
}

impl CsrApprovingController {
    pub fn new(informers: &Informers, api_server_names: &[String]) -> Self {
        Self {
            requests: informers.of(),
            nodes: informers.of(),
            services: informers.of(),
            service_ranges: informers.of(),
            endpoints: informers.of(),
            api_server_names: api_server_names.to_vec(),
        }
    }

    fn owners(&self) -> Owners {
        Owners {
            nodes: self.nodes.list(),
            services: self.services.list(),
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
        let requests = self.requests.clone();
        watches.on(&self.nodes, move |change| {
            let Some(new) = &change.new else { return Vec::new() };
            let is_same = |old: &Node| is_server(old) == is_server(new) && addresses(old).eq(addresses(new));
            if change.old.as_deref().is_some_and(is_same) {
                return Vec::new();
            }
            let user = new
                .metadata
                .name
                .as_ref()
                .map(|name| format!("system:node:{name}"));
            requests.keys_where(|request| request.spec.username == user)
        });
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            let Some(request) = self.requests.get(key).filter(|request| awaits_approval(request)) else {
                return Ok(Plan::nothing());
            };
            let verdict = approval::verdict(&request, &self.owners());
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
