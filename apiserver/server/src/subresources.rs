//! Dispatches requests for subresources, such as `status`, `scale`, `binding` and `eviction`.

mod binding;
mod eviction;
mod scale;
mod token;

use crate::call::Call;
use crate::http::Response;
use crate::state::State;
use crate::verbs;
use apiserver_core::routes::Verb;
use apiserver_core::{ApiError, Resource};

pub(crate) use binding::bind_by_body;

pub(crate) async fn handle(
    state: &State,
    resource: &Resource,
    verb: Verb,
    call: &mut Call,
) -> Result<Response, ApiError> {
    let subresource = resource
        .subresource(&call.info.subresource)
        .ok_or_else(ApiError::path_not_found)?;
    match (call.info.subresource.as_str(), verb) {
        ("scale", Verb::Get) => scale::get(state, resource, call).await,
        ("scale", Verb::Update | Verb::Patch) => scale::change(state, resource, call).await,
        ("binding", Verb::Create) => binding::create(state, resource, call).await,
        ("eviction", Verb::Create) => eviction::create(state, resource, call).await,
        ("token", Verb::Create) => token::create(state, resource, call).await,
        // Other subresources, such as `status`, expose the whole object.
        // Its strategy decides which part may change.
        (_, Verb::Get) if subresource.kind.kind == resource.kind => verbs::get(state, resource, call).await,
        (_, Verb::Update) if subresource.kind.kind == resource.kind => {
            verbs::update(state, resource, call).await
        }
        (_, Verb::Patch) if subresource.kind.kind == resource.kind => {
            verbs::patch(state, resource, call).await
        }
        _ => Err(resource.unsupported(&call.info.verb)),
    }
}
