//! The in-memory form of a CRD. Names and versions are parsed eagerly, and schemas on first use.

use std::fmt;
use std::sync::{Arc, OnceLock};

use jsontree::Value;
use kubeschema::{Schema, Table};
use serde::Deserialize;

use super::columns::{ColumnDefinition, Columns};
use super::conditions::{UsedNames, is_protected};
use super::pruning::{fill_defaults, prune, prune_nulls};
use super::scale::ScalePaths;
use super::schema::Node;
use super::strategy::CustomStrategy;
use crate::GroupVersionKind;
use crate::field_selector::FieldRule;
use crate::strategy::Strategy;
use crate::table::{TableOptions, table_with};
use crate::version_order::compare_versions;

/// The JSON of a CRD, shared without copying.
pub type Source = Arc<dyn AsRef<[u8]> + Send + Sync>;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Header {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

impl Header {
    fn spec_id(&self) -> String {
        let metadata = &self.metadata;
        // Deleting a CRD increments its generation without changing the spec, so subtract that increment.
        let generation = metadata.generation - i64::from(metadata.deletion_timestamp.is_some());
        format!("{}/{generation}", metadata.uid)
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: String,
    uid: String,
    generation: i64,
    deletion_timestamp: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    group: String,
    scope: String,
    names: Names,
    versions: Vec<Version>,
    conversion: Conversion,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Conversion {
    strategy: String,
    webhook: Option<Value>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Version {
    name: String,
    served: bool,
    storage: bool,
    deprecated: bool,
    deprecation_warning: Option<String>,
    subresources: Subresources,
    additional_printer_columns: Vec<ColumnDefinition>,
    selectable_fields: Vec<SelectableField>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Subresources {
    status: Option<Value>,
    scale: Option<ScalePaths>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SelectableField {
    json_path: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    accepted_names: Names,
    conditions: Vec<Condition>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Names {
    pub plural: String,
    pub singular: String,
    pub kind: String,
    pub list_kind: String,
    pub short_names: Vec<String>,
    pub categories: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

/// A CRD reduced to its schemas, which are parsed in a second pass.
#[derive(Deserialize)]
struct SchemasOnly {
    spec: SchemaSpec,
}

#[derive(Deserialize)]
struct SchemaSpec {
    versions: Vec<SchemaVersion>,
}

#[derive(Deserialize)]
struct SchemaVersion {
    #[serde(default)]
    schema: Option<Value>,
}

/// The compiled form of a version's schema.
struct Compiled {
    table: Table,
    root: Node,
    columns: Columns,
    /// Whether all versions have this schema.
    is_shared: bool,
}

/// A parsed CustomResourceDefinition.
pub struct Crd {
    header: Header,
    source: Source,
    /// The lazily compiled schema of each version, shared with later revisions of the CRD that
    /// have the same spec.
    compiled: Arc<[OnceLock<Compiled>]>,
}

impl fmt::Debug for Crd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Crd").field(&self.header.metadata.name).finish()
    }
}

impl Crd {
    /// Parses a CRD, and reuses the compiled schemas of its previous revision `before` if the spec is
    /// unchanged. Returns `None` if `source` isn't a CRD.
    pub fn read(source: Source, before: Option<&Crd>) -> Option<Self> {
        let header: Header = serde_json::from_slice((*source).as_ref()).ok()?;
        let compiled = match before.filter(|before| before.spec_id() == header.spec_id()) {
            Some(before) => Arc::clone(&before.compiled),
            None => header.spec.versions.iter().map(|_| OnceLock::new()).collect(),
        };
        Some(Self {
            header,
            source,
            compiled,
        })
    }

    pub fn name(&self) -> &str {
        &self.header.metadata.name
    }

    pub fn uid(&self) -> &str {
        &self.header.metadata.uid
    }

    pub fn group(&self) -> &str {
        &self.header.spec.group
    }

    /// Whether the CRD has a deletion timestamp.
    pub fn is_deleted(&self) -> bool {
        self.header.metadata.deletion_timestamp.is_some()
    }

    pub(crate) fn condition(&self, kind: &str) -> bool {
        let conditions = &self.header.status.conditions;
        conditions
            .iter()
            .any(|condition| condition.kind == kind && condition.status == "True")
    }

    /// Whether the CRD is established, so that its resources are served.
    pub fn is_established(&self) -> bool {
        self.condition("Established")
    }

    /// Whether the CRD is established and all names in its spec are accepted, so that its status
    /// needs no update.
    pub fn is_settled(&self) -> bool {
        self.is_established()
            && self.condition("NamesAccepted")
            && self.header.spec.names == self.header.status.accepted_names
            && !is_protected(&self.header.spec.group)
    }

    /// Adds the CRD's accepted names to `claimed`.
    pub fn claim(&self, claimed: &mut UsedNames) {
        let names = &self.header.status.accepted_names;
        claimed
            .resources
            .extend([names.plural.clone(), names.singular.clone()]);
        claimed.resources.extend(names.short_names.iter().cloned());
        claimed
            .kinds
            .extend([names.kind.clone(), names.list_kind.clone()]);
    }

    /// Returns an identifier that changes whenever the CRD's spec changes.
    pub fn spec_id(&self) -> String {
        self.header.spec_id()
    }

    /// Returns the conversion webhook's configuration if the conversion strategy is `Webhook`.
    pub fn conversion_webhook(&self) -> Option<&Value> {
        let conversion = &self.header.spec.conversion;
        conversion
            .webhook
            .as_ref()
            .filter(|_| conversion.strategy == "Webhook")
    }

    /// Returns the key prefix of the CRD's objects in the store, such as `/registry/example.com/toys`.
    pub fn storage_prefix(&self) -> String {
        format!(
            "/registry/{}/{}",
            self.header.spec.group, self.header.status.accepted_names.plural
        )
    }

    fn kind(&self, version: &str) -> GroupVersionKind {
        GroupVersionKind::new(
            &*self.header.spec.group,
            version,
            &*self.header.status.accepted_names.kind,
        )
    }

    fn storage_version(&self) -> usize {
        let versions = &self.header.spec.versions;
        versions.iter().position(|version| version.storage).unwrap_or(0)
    }

    pub(crate) fn names(&self) -> &Names {
        &self.header.status.accepted_names
    }

    pub(crate) fn is_namespaced(&self) -> bool {
        self.header.spec.scope == "Namespaced"
    }

    /// Whether the CRD has the name of a built-in resource, or a built-in kind in one of its versions.
    /// It has no objects of its own then. Its key prefix may be that of the built-in objects.
    pub fn is_shadowed(&self) -> bool {
        let spec = &self.header.spec;
        let names = self.names();
        kubeschema::discovery()
            .resources()
            .any(|(group, version, built_in)| {
                let has_version = || spec.versions.iter().any(|own| own.name == version);
                spec.group == group
                    && (names.plural == built_in.name || (names.kind == built_in.kind && has_version()))
            })
    }

    /// Returns the versions, or none unless the CRD is established and not shadowed.
    pub(crate) fn established_versions(self: &Arc<Self>) -> impl Iterator<Item = CustomVersion> {
        let is_served = self.is_established() && !self.is_shadowed();
        let all = (0..self.header.spec.versions.len()).filter(move |_| is_served);
        all.map(|at| CustomVersion {
            definition: Arc::clone(self),
            at,
        })
    }

    /// Parses the OpenAPI schemas of all versions from the CRD's JSON. The result isn't cached.
    fn json_schemas(&self) -> Vec<Option<Value>> {
        let parsed = serde_json::from_slice::<SchemasOnly>((*self.source).as_ref());
        let versions = parsed.map(|parsed| parsed.spec.versions).unwrap_or_default();
        versions
            .into_iter()
            .map(|version| version.schema?.get_mut("openAPIV3Schema").map(Value::take))
            .collect()
    }

    fn compiled(&self, at: usize) -> &Compiled {
        self.compiled[at].get_or_init(|| {
            let version = &self.header.spec.versions[at];
            let schemas = self.json_schemas();
            let is_shared = schemas.windows(2).all(|pair| pair[0] == pair[1]);
            let schema = schemas.into_iter().nth(at).flatten();
            Compiled {
                is_shared,
                table: kubeschema::custom::table(self.kind(&version.name), schema.as_ref()),
                root: schema.as_ref().map(Node::compile).unwrap_or_default(),
                columns: Columns::new(&version.additional_printer_columns),
            }
        })
    }

    /// Returns the selectable fields of all versions, which the watch cache must keep for each object.
    pub fn cached_fields(&self) -> FieldRule {
        let spec = &self.header.spec;
        let mut fields: Vec<String> = spec
            .versions
            .iter()
            .flat_map(|version| &version.selectable_fields)
            .map(|field| field.json_path.trim_start_matches('.').to_owned())
            .collect();
        fields.sort();
        fields.dedup();
        FieldRule::custom(self.is_namespaced(), fields)
    }

    /// Prunes and defaults a stored object according to the current schema. Also converts it to the storage
    /// version, unless the CRD has a conversion webhook. Returns whether the object changed.
    pub fn complete(&self, object: &mut Value) -> bool {
        let versions = &self.header.spec.versions;
        let storage = self.storage_version();
        let at = self.version_of(object).unwrap_or(storage);
        let changed = self.conform(at, object);
        if at == storage || self.conversion_webhook().is_some() {
            return changed;
        }
        crate::tree::set(
            object,
            &["apiVersion"],
            self.kind(&versions[storage].name).api_version(),
        );
        true
    }

    /// Removes what the version of a converted object doesn't allow. It adds no defaults.
    pub fn prune_converted(&self, object: &mut Value) {
        if let Some(at) = self.version_of(object) {
            self.prune_unknown(at, object);
            prune_nulls(object, Some(&self.compiled(at).root));
        }
    }

    fn version_of(&self, object: &Value) -> Option<usize> {
        let name = crate::tree::text(object, &["apiVersion"]).rsplit('/').next()?;
        let versions = &self.header.spec.versions;
        versions.iter().position(|version| version.name == name)
    }

    fn prune_unknown(&self, at: usize, object: &mut Value) -> bool {
        let kind = self.kind(&self.header.spec.versions[at].name);
        let table = &self.compiled(at).table;
        let schema = table.schema_for(&kind.group, &kind.version, &kind.kind);
        schema.is_some_and(|schema| prune(object, schema))
    }

    fn conform(&self, at: usize, object: &mut Value) -> bool {
        let pruned = self.prune_unknown(at, object);
        let root = &self.compiled(at).root;
        fill_defaults(object, root) | prune_nulls(object, Some(root)) | pruned
    }
}

/// One version of a CRD.
#[derive(Clone, Debug)]
pub struct CustomVersion {
    pub definition: Arc<Crd>,
    at: usize,
}

impl CustomVersion {
    fn version(&self) -> &Version {
        &self.definition.header.spec.versions[self.at]
    }

    pub(super) fn root(&self) -> &Node {
        &self.definition.compiled(self.at).root
    }

    pub(crate) fn has_status(&self) -> bool {
        self.version().subresources.status.is_some()
    }

    /// The JSON paths of this version's `scale` subresource, if it has one.
    pub fn scale(&self) -> Option<&ScalePaths> {
        self.version().subresources.scale.as_ref()
    }

    /// Returns the schema used for pruning, strict field validation and server-side apply.
    pub fn schema(&self) -> Option<Schema<'_>> {
        let kind = self.kind();
        let table = &self.definition.compiled(self.at).table;
        table.schema_for(&kind.group, &kind.version, &kind.kind)
    }

    /// Parses this version's schema for the OpenAPI documents. The result isn't cached.
    pub fn json_schema(&self) -> Option<Value> {
        self.definition.json_schemas().into_iter().nth(self.at).flatten()
    }

    /// Removes nulls from non-nullable fields and applies defaults.
    pub(super) fn fill(&self, object: &mut Value) {
        let root = self.root();
        fill_defaults(object, root);
        prune_nulls(object, Some(root));
    }

    /// Validates the nulls in the spec of an applied object. Other writes drop those that the schema doesn't allow.
    pub fn validate_nulls(&self, object: &Value) -> crate::field_error::ErrorList {
        match object.get("spec").zip(self.root().property("spec")) {
            Some((spec, node)) => super::pruning::validate_nulls(spec, node, "spec"),
            None => Vec::new(),
        }
    }

    /// Adds what a read would add to a defaulted object: the default of a status that the strategy has removed.
    /// Returns whether the object changed.
    pub fn add_defaults(&self, object: &mut Value) -> bool {
        let root = self.root();
        let status = root.property("status");
        let has_default = status.is_some_and(|status| status.default.is_some());
        has_default && object.get("status").is_none() && fill_defaults(object, root)
    }

    /// Whether a conversion between any two versions changes nothing but `apiVersion`.
    pub fn converts_in_name_only(&self) -> bool {
        self.definition.conversion_webhook().is_none() && self.definition.compiled(self.at).is_shared
    }

    /// Returns the cells of an object's row in a Table.
    pub fn cells(&self, object: &Value, options: TableOptions) -> Vec<Value> {
        self.definition.compiled(self.at).columns.cells(object, options)
    }

    /// Renders `objects` as a Table with the given list `metadata`.
    pub fn table(&self, objects: &[Value], metadata: Value, options: TableOptions) -> Value {
        let columns = &self.definition.compiled(self.at).columns;
        table_with(
            || columns.headers(),
            |object| columns.cells(object, options),
            objects,
            metadata,
            options,
        )
    }

    /// The warning for clients of a deprecated version.
    pub fn deprecation(&self) -> Option<String> {
        let version = self.version();
        if !version.deprecated {
            return None;
        }
        if let Some(text) = &version.deprecation_warning {
            return Some(text.clone());
        }
        let group = &self.definition.header.spec.group;
        let kind = &self.definition.header.status.accepted_names.kind;
        let newer = self.definition.header.spec.versions.iter().filter(|other| {
            other.served && !other.deprecated && compare_versions(&other.name, &version.name).is_lt()
        });
        let newest = newer.min_by(|a, b| compare_versions(&a.name, &b.name));
        let instead = newest.map_or_else(String::new, |newest| {
            format!("; use {group}/{} {kind}", newest.name)
        });
        Some(format!("{group}/{} {kind} is deprecated{instead}", version.name))
    }

    pub(crate) fn is_served(&self) -> bool {
        self.version().served
    }

    pub(crate) fn kind(&self) -> GroupVersionKind {
        self.definition.kind(&self.version().name)
    }

    pub(crate) fn storage_kind(&self) -> GroupVersionKind {
        let crd = &self.definition;
        crd.kind(&crd.header.spec.versions[crd.storage_version()].name)
    }

    pub(crate) fn field_rule(&self) -> FieldRule {
        let fields = self.version().selectable_fields.iter();
        let fields = fields.map(|field| field.json_path.trim_start_matches('.').to_owned());
        FieldRule::custom(self.definition.is_namespaced(), fields.collect())
    }

    pub(crate) fn strategy(&self) -> Arc<dyn Strategy> {
        Arc::new(CustomStrategy {
            version: self.clone(),
        })
    }
}
