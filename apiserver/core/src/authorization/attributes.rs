//! The input and output of authorizers.

/// The requesting user.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    pub name: &'a str,
    pub groups: &'a [String],
}

impl Subject<'_> {
    pub fn in_group(&self, group: &str) -> bool {
        self.groups.iter().any(|g| g == group)
    }
}

/// A request as the authorizers see it. For a resource request, `verb` is get, list, watch, create, update,
/// patch, delete or deletecollection. For any other path, it is the lower-case HTTP method.
#[derive(Debug, Clone, Copy)]
pub struct Attributes<'a> {
    pub user: Subject<'a>,
    pub verb: &'a str,
    /// False for a non-resource URL such as `/healthz`, for which only `verb` and `path` matter.
    pub resource_request: bool,
    pub path: &'a str,
    pub api_group: &'a str,
    pub resource: &'a str,
    pub subresource: &'a str,
    /// Empty for cluster-scoped requests and lists over all namespaces.
    pub namespace: &'a str,
    /// Empty for lists, creates and collections.
    pub name: &'a str,
    /// The equality requirements of the request's field selector, as `(field, value)`.
    pub field_equals: &'a [(String, String)],
}

impl<'a> Attributes<'a> {
    /// A request for all objects of a resource of the core group.
    pub(crate) fn for_resource(user: Subject<'a>, verb: &'a str, resource: &'a str) -> Self {
        Self {
            user,
            verb,
            resource_request: true,
            path: "",
            api_group: "",
            resource,
            subresource: "",
            namespace: "",
            name: "",
            field_equals: &[],
        }
    }

    /// Returns `resource`, or `resource/subresource` if there is a subresource.
    pub fn full_resource(&self) -> String {
        if self.subresource.is_empty() {
            self.resource.to_owned()
        } else {
            format!("{}/{}", self.resource, self.subresource)
        }
    }
}

/// The decision of an authorizer. The text is the reason, for the audit log and the error message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    Allow(String),
    Deny(String),
    NoOpinion(String),
}

impl Decision {
    pub fn allowed(&self) -> bool {
        matches!(self, Self::Allow(_))
    }
}
