//! The requests of an informer. They are the same for every type of object.

use super::error::Error;
use super::namespaces::Namespaces;
use super::reader::Reader;
use crate::adapter::{Decoder, Unadapted};
use crate::transport::ShortWatch;
use futures::StreamExt as _;
use http::{HeaderMap, HeaderValue, Request};
use http_body_util::BodyExt as _;
use kube::api::{ListParams, WatchParams};
use kube::core::Status;
use std::time::Duration;

/// Asks for objects without a field of their metadata. Other servers than ours ignore it.
const OMIT: &str = "trireme-omit";
/// Asks for a bookmark as soon as the watch has caught up. A server that will send one repeats the header.
const BOOKMARK: &str = "trireme-bookmark";
const VIEW: &str = "trireme-view";
const PACE: &str = "trireme-pace";
const DELTAS: &str = "trireme-deltas";
const NAMESPACES: &str = "trireme-namespaces";
/// A longer list of namespaces isn't sent, because servers limit the size of headers.
const MAX_NAMESPACES_BYTES: usize = 8192;
/// The timeout that lets the server choose how long a watch lasts: by default, a random time
/// between 30 and 60 minutes. With a fixed time, the watches of nodes that have started together
/// would also restart together.
const SERVER_CHOOSES: u32 = 0;
/// A watch without an event or a bookmark for this long is started again.
/// Servers send a bookmark every minute, or every third one for a node's watch of a single object.
pub(super) const WATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// How an API server may save work. Other servers than ours ignore these wishes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Delivery {
    /// The name of a reduced form of the objects. Changes outside it aren't sent.
    pub view: Option<&'static str>,
    /// Whether changes that follow each other closely may be late if they have many watchers: by up to a
    /// second, or by four without a view on an overloaded server.
    pub is_paced: bool,
    /// Whether a change may arrive as a difference. The informer then also keeps each object's JSON.
    pub has_deltas: bool,
    /// The names of optional lists and objects that needn't be decoded, at any depth.
    pub unread: &'static [&'static str],
}

impl Delivery {
    /// For the control plane's caches of pods, which don't read how containers run.
    pub const PLACEMENT_OF_PODS: Self = Self {
        view: None,
        is_paced: false,
        has_deltas: false,
        unread: &[
            "args",
            "command",
            "env",
            "envFrom",
            "lifecycle",
            "livenessProbe",
            "readinessProbe",
            "securityContext",
            "sources",
            "startupProbe",
        ],
    };
}

/// The objects of one namespace at one revision, as JSON.
pub(super) struct NamespaceList {
    pub(super) namespace: String,
    pub(super) revision: String,
    pub(super) items: Vec<String>,
}

pub(super) struct Source {
    pub(super) delivery: Delivery,
    client: kube::Client,
    urls: kube::core::Request,
    selection: ListParams,
    is_metadata: bool,
}

impl Source {
    pub(super) fn new<R: kube::Resource>(
        api: kube::Api<R>,
        selection: ListParams,
        delivery: Delivery,
    ) -> Self {
        Self {
            delivery,
            urls: kube::core::Request::new(api.resource_url()),
            client: api.into_client(),
            selection,
            is_metadata: R::metadata_api(),
        }
    }

    /// The plural name of the resource.
    pub(super) fn resource(&self) -> &str {
        self.urls.url_path.rsplit('/').next().unwrap_or_default()
    }

    /// Starts a consistent list of all selected objects.
    pub(super) async fn list(&self, namespaces: &Namespaces) -> Result<Reader, Error> {
        Ok(self.send(narrowed(self.list_request(None)?, namespaces)).await?.1)
    }

    /// Lists all objects of a namespace consistently, with a selector that every server knows.
    pub(super) async fn list_namespace(&self, namespace: String) -> Result<NamespaceList, Error> {
        let params = ListParams::default().fields(&format!("metadata.namespace={namespace}"));
        let (_, reader) = self.send(self.urls.list(&params)?).await?;
        let mut items = Vec::new();
        let revision = reader.list(|json| {
            items.push(json.to_owned());
            Ok(())
        });
        let revision = revision.await?;
        Ok(NamespaceList {
            namespace,
            revision,
            items,
        })
    }

    pub(super) fn decoder(&self) -> Decoder {
        // A request that can't be built fails every list, so its decoder is never used.
        let request = self.list_request(None).unwrap_or_default();
        Decoder::new(&request.into_parts().0, self.is_metadata).skipping(self.delivery.unread)
    }

    /// Returns a revision that includes every write made before this call.
    pub(super) async fn current_revision(&self) -> Result<String, Error> {
        let (_, reader) = self.send(self.list_request(Some(1))?).await?;
        reader.list(|_| Ok(())).await
    }

    pub(super) async fn watch(
        &self,
        after: &str,
        has_deltas: bool,
        namespaces: &Namespaces,
    ) -> Result<Reader, Error> {
        let mut request = narrowed(self.watch_request(after)?, namespaces);
        for (header, is_wanted) in [(PACE, self.delivery.is_paced), (DELTAS, has_deltas)] {
            if is_wanted {
                request
                    .headers_mut()
                    .insert(header, HeaderValue::from_static("true"));
            }
        }
        Ok(self.send(request).await?.1)
    }

    /// Starts a watch that sends a bookmark as soon as it has caught up.
    /// Returns `None` if the server can't do that.
    pub(super) async fn watch_with_bookmark(
        &self,
        after: &str,
        namespaces: &Namespaces,
    ) -> Result<Option<Reader>, Error> {
        let mut request = narrowed(self.watch_request(after)?, namespaces);
        request
            .headers_mut()
            .insert(BOOKMARK, HeaderValue::from_static("now"));
        request.extensions_mut().insert(ShortWatch);
        let (headers, reader) = self.send(request).await?;
        Ok(headers.contains_key(BOOKMARK).then_some(reader))
    }

    fn list_request(&self, limit: Option<u32>) -> Result<Request<Vec<u8>>, Error> {
        let params = ListParams {
            label_selector: self.selection.label_selector.clone(),
            field_selector: self.selection.field_selector.clone(),
            limit,
            ..ListParams::default()
        };
        Ok(if self.is_metadata {
            self.urls.list_metadata(&params)?
        } else {
            self.urls.list(&params)?
        })
    }

    fn watch_request(&self, after: &str) -> Result<Request<Vec<u8>>, Error> {
        let params = WatchParams {
            label_selector: self.selection.label_selector.clone(),
            field_selector: self.selection.field_selector.clone(),
            timeout: Some(SERVER_CHOOSES),
            bookmarks: true,
            send_initial_events: false,
        };
        Ok(if self.is_metadata {
            self.urls.watch_metadata(&params, after)?
        } else {
            self.urls.watch(&params, after)?
        })
    }

    async fn send(&self, mut request: Request<Vec<u8>>) -> Result<(HeaderMap, Reader), Error> {
        request
            .headers_mut()
            .insert(OMIT, HeaderValue::from_static("managedFields"));
        if let Some(view) = self.delivery.view {
            request.headers_mut().insert(VIEW, HeaderValue::from_static(view));
        }
        request.extensions_mut().insert(Unadapted);
        let (head, body) = self.client.send(request.map(Into::into)).await?.into_parts();
        if !head.status.is_success() {
            let status = serde_json::from_slice::<Status>(&body.collect_bytes().await?);
            return Err(Error::Rejected {
                code: head.status.as_u16(),
                reason: status.map(|status| status.reason).unwrap_or_default(),
            });
        }
        Ok((head.headers, Reader::new(body.into_data_stream().boxed())))
    }
}

/// Tells the server that it may leave out the objects of other namespaces.
fn narrowed(mut request: Request<Vec<u8>>, namespaces: &Namespaces) -> Request<Vec<u8>> {
    if let Namespaces::Only(names) = namespaces
        && let Ok(value) =
            HeaderValue::from_str(&names.iter().map(String::as_str).collect::<Vec<_>>().join(","))
        && value.len() <= MAX_NAMESPACES_BYTES
    {
        request.headers_mut().insert(NAMESPACES, value);
    }
    request
}
