//! Creates an object (POST).

use super::write::{check, draft, mutate};
use super::written::{Pending, Written, add_defaults};
use crate::call::Call;
use crate::drafts;
use crate::http::Response;
use crate::objects::{parse, to_served_version, to_storage};
use crate::ownership::{Next, Ownership};
use crate::services;
use crate::state::State;
use crate::store::{Put, StoreError, Stored};
use crate::writer::Writer;
use apiserver_core::options::{WriteKind, WriteOptions};
use apiserver_core::{ApiError, Reason, Resource, metadata, tree};
use http::StatusCode;
use jsontree::Value;
use kubeview::certificates_v1::CertificateSigningRequest;
use kubeview::{Object, View};

/// How many generated names are tried before the creation fails (upstream's RetryGenerateName).
const NAME_ATTEMPTS: usize = 8;

pub(crate) async fn create(
    state: &State,
    resource: &Resource,
    call: &mut Call,
) -> Result<Response, ApiError> {
    let options = WriteOptions::from_query(call.query(), WriteKind::Create)?;
    let mut writer = Writer::from_call(call, &options);
    let Next { object, ownership } = decode(state, resource, call, &mut writer, &options)?;
    let namespace = call.info.namespace.clone();
    let created = create_object(state, resource, &mut writer, &namespace, object, ownership).await;
    call.warnings.append(&mut writer.warnings);
    created?.respond(call, resource, StatusCode::CREATED)
}

/// Returns the object of a request. A pod with a generated name becomes a [draft](drafts).
fn decode(
    state: &State,
    resource: &Resource,
    call: &mut Call,
    writer: &mut Writer,
    options: &WriteOptions,
) -> Result<Next, ApiError> {
    let drafted = |object| Next {
        object,
        ownership: Ownership::Drafted,
    };
    let request = (resource.kind == "Pod" && !resource.custom).then(|| drafts::Request {
        second: writer.now.as_second(),
        body: call.body.clone(),
        namespace: call.info.namespace.clone(),
        query: call.query().to_owned(),
        content_type: call.content_type(),
        manager: writer.manager.clone(),
    });
    if let Some(object) = request.as_ref().and_then(|request| state.drafts.get(request)) {
        return Ok(drafted(object));
    }
    let (mut object, blanks) = call.decode_with_blanks(&resource.gvk(), options.field_validation)?;
    // A client with a stale copy must not bring a deleted object back.
    if !options.dry_run
        && tree::resource_version(&object)
            .parse()
            .is_ok_and(|version: u64| version != 0)
    {
        return Err(ApiError::new(
            500,
            Reason::Unknown,
            "resourceVersion should not be set on objects to be created".to_owned(),
        ));
    }
    let ownership = Ownership::Request(blanks);
    let Some(request) = request.filter(|_| tree::name(&object).is_empty()) else {
        return Ok(Next { object, ownership });
    };
    metadata::clear_system_fields(&mut object, resource, &request.namespace)?;
    draft(resource, writer, &mut object, None, &ownership);
    // A draft has no warnings to repeat.
    if call.warnings.is_empty() && writer.warnings.is_empty() {
        state.drafts.insert(request, &object);
    }
    Ok(drafted(object))
}

/// Defaults, admits, validates and stores a new object.
pub(crate) async fn create_object(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    namespace: &str,
    mut object: Value,
    ownership: Ownership,
) -> Result<Written, ApiError> {
    if resource.custom && !resource.has_verb("create") {
        return Err(resource.unsupported("create"));
    }
    let generated = tree::name(&object).is_empty();
    let now = writer.now_text();
    for _ in 0..NAME_ATTEMPTS {
        let uid = state.env.random.uuid();
        let mut random = [0_u8; 5];
        state.env.random.fill(&mut random);
        let creation = metadata::Creation {
            uid: &uid,
            now: &now,
            random,
            namespace,
        };
        // Only a generated name is tried again.
        let mut new = if generated { object.clone() } else { object.take() };
        metadata::clear_system_fields(&mut new, resource, namespace)?;
        mutate(state, resource, writer, &mut new, None, &ownership).await?;
        // A webhook may have chosen or removed the name.
        let is_unnamed = tree::name(&new).is_empty();
        metadata::begin_create(&mut new, resource, &creation)?;
        if is_unnamed && resource.kind == "Namespace" {
            // Its name becomes a label.
            resource.strategy.default(&mut new);
        }
        resource.strategy.prepare_for_create(&mut new);
        resource.strategy.set_timestamps(&mut new, None, &now);
        if resource.gvr.resource == "certificatesigningrequests" {
            crate::authn::check_signing_request(resource, &new, &writer.user)?;
            name_requester(&mut new, writer);
        }
        let name = tree::name(&new).to_owned();
        let key = resource.key(namespace, &name);
        let reserved = services::reserve(state, resource, writer, &mut new, None).await?;
        if let Err(error) = check(state, resource, writer, &new, None).await {
            reserved.release(state).await;
            return Err(error);
        }
        let warnings = resource.strategy.warnings(&new, None);
        if writer.dry_run {
            writer.warnings.extend(warnings);
            add_defaults(&mut new, resource);
            return match state.store.get(&key).await? {
                (Some(_), _) => Err(ApiError::already_exists(&resource.group_resource(), &name)),
                (None, _) => Ok(Written::Tree(new)),
            };
        }
        let lease = if resource.is_events() {
            state.event_leases.lease(&state.store).await?
        } else {
            0
        };
        let bytes = to_storage(state, &new, resource).await?;
        let mut pending = Pending::new(resource, new, bytes, ownership.is_done());
        let written = pending.put(state, &key, writer.guard(0), lease).await;
        match written {
            Ok(Put::Done { revision }) => {
                writer.warnings.extend(warnings);
                return Ok(pending.written(state, resource, revision).await);
            }
            Ok(Put::Conflict(_)) => {
                reserved.release(state).await;
                if !(generated && is_unnamed) {
                    return Err(ApiError::already_exists(&resource.group_resource(), &name));
                }
            }
            Err(error) => {
                // The outcome is unknown, but reading the key may show that our object was stored.
                if matches!(error, StoreError::Unknown(_))
                    && let Ok((Some(found), _)) = state.store.get(&key).await
                    && let Some(ours) = ours(&found, &uid)
                {
                    writer.warnings.extend(warnings);
                    return to_served_version(state, ours, resource).await.map(Written::Tree);
                }
                return Err(reserved.fail(state, error).await);
            }
        }
    }
    Err(ApiError::generate_name_conflict(
        &resource.group_resource(),
        Object::new(&object).metadata().generate_name(),
    ))
}

/// Returns the stored object if it has our random UID, which proves that our write created it.
/// Another client may have changed it since.
fn ours(found: &Stored, uid: &str) -> Option<Value> {
    parse(found).ok().filter(|object| tree::uid(object) == uid)
}

/// Sets the requester of a CertificateSigningRequest to the authenticated user. Follows `PrepareForCreate` in
/// `pkg/registry/certificates/certificates/strategy.go` (1.36).
fn name_requester(request: &mut Value, writer: &Writer) {
    let user = &writer.user;
    let mut request = CertificateSigningRequest::edit(request);
    let mut spec = request.spec();
    spec.username().set(user.username.clone());
    if !user.uid.is_empty() {
        spec.uid().set(user.uid.clone());
    }
    spec.groups().set(user.groups.clone());
    if !user.extra.is_empty() {
        spec.extra().set(jsontree::json!(user.extra));
    }
}

#[cfg(test)]
mod tests {
    use super::ours;
    use crate::store::Stored;
    use jsontree::json;

    /// The response was lost and the pod was bound meanwhile.
    /// The same UID must not go to a second pod with another generated name.
    #[test]
    fn what_a_lost_answer_has_made_is_known_by_its_uid() {
        let stored = Stored {
            is_stale: false,
            key: "/registry/pods/default/web-1".into(),
            value: json!({"metadata": {"name": "web-1", "uid": "u1"}, "spec": {"nodeName": "n"}})
                .to_string()
                .into(),
            mod_revision: 9,
            lease: 0,
        };
        let found = ours(&stored, "u1").expect("it is ours");
        assert_eq!(found["metadata"]["resourceVersion"], "9");
        assert_eq!(ours(&stored, "u2"), None);
    }
}
