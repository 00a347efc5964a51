//! Assigns the default IngressClass to new Ingresses. Follows `plugin/pkg/admission/network/defaultingressclass`.

use super::{Context, Request};
use apiserver_objects_core::status::ApiError;
use jsontree::Value;
use kubeview::View;
use kubeview::networking_v1::{Ingress, IngressClass};
use std::borrow::Cow;
use std::cmp::Reverse;

const DEFAULT_CLASS: &str = "ingressclass.kubernetes.io/is-default-class";

pub(super) fn ingress_class(
    request: &Request<'_>,
    ingress: &mut Cow<'_, Value>,
    context: &mut Context<'_>,
) -> Result<(), ApiError> {
    let given = Ingress::new(ingress);
    if !request.creates("networking.k8s.io", "ingresses")
        || given.spec().ingress_class_name().is_some()
        || given
            .metadata()
            .annotations()
            .contains_key("kubernetes.io/ingress.class")
    {
        return Ok(());
    }
    let classes = context.objects.list("networking.k8s.io", "ingressclasses", "");
    let newest = classes
        .iter()
        .map(|class| IngressClass::new(class).metadata())
        .filter(|class| class.annotations().get(DEFAULT_CLASS) == Some("true"))
        .min_by_key(|class| (Reverse(class.creation_timestamp()), class.name()));
    if let Some(class) = newest {
        Ingress::edit(ingress.to_mut())
            .spec()
            .ingress_class_name()
            .set(class.name());
    }
    Ok(())
}
