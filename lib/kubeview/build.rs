//! Generates a view (a typed accessor for JSON) for each type in `kubeschema`'s table, with one module for
//! each API group and version.

use kubeschema::{Field, Presence, Scalar, Table, Type, TypeDef};
use std::collections::BTreeMap;
use std::{env, fs, io, path::Path};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    let table = kubeschema::builtin();
    let mut modules: BTreeMap<String, String> = BTreeMap::new();
    for (_, def) in table.types() {
        let (module, _) = module_and_name(def);
        modules.entry(module).or_default().push_str(&view(table, def));
    }
    let source: String = modules
        .iter()
        .map(|(module, views)| format!("pub mod {module} {{\nuse crate::*;\n{views}}}\n"))
        .collect();
    let directory = env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR isn't set"))?;
    fs::write(Path::new(&directory).join("views.rs"), source)
}

/// Splits `core.v1.Pod` into `core_v1` and `Pod`.
fn module_and_name(def: &TypeDef) -> (String, &str) {
    let (module, name) = def.name.rsplit_once('.').unwrap_or_default();
    (module.replace('.', "_"), name)
}

fn view(table: &Table, def: &TypeDef) -> String {
    let (_, name) = module_and_name(def);
    let type_name = &def.name;
    let readers: String = def.fields.iter().map(|field| reader(table, field)).collect();
    let editors: String = def.fields.iter().map(|field| editor(table, field)).collect();
    format!(
        "#[derive(Clone, Copy, Debug, Default)] pub struct {name}<'a>(Option<&'a Value>);\n\
         view!({name}, {type_name:?});\n\
         impl<'a> {name}<'a> {{\n{readers}}}\n\
         impl Edit<'_, {name}<'static>> {{\n{editors}}}\n"
    )
}

/// Generates the source code of the constant that names `field`, and of the method that reads the field.
fn reader(table: &Table, field: &Field) -> String {
    let json = &field.json;
    let method = method_name(&field.json);
    let constant = method.trim_end_matches('_').to_uppercase();
    let has_zero_value = match field.ty {
        Type::Scalar(Scalar::Quantity | Scalar::IntOrString | Scalar::Time | Scalar::MicroTime)
        | Type::Any(_) => false,
        Type::Scalar(_) => field.presence != Presence::Optional,
        _ => true,
    };
    let ty = rust_type(table, &field.ty, "'a");
    let ty = if has_zero_value {
        ty
    } else {
        format!("Option<{ty}>")
    };
    format!(
        "pub const {constant}: Field<Self> = Field::new({json:?});\n\
         #[inline] pub fn {method}(self) -> {ty} {{ Read::read(child(self.0, {json:?})) }}\n"
    )
}

/// Generates the `Edit` method that accesses `field`.
fn editor(table: &Table, field: &Field) -> String {
    let json = &field.json;
    let method = method_name(&field.json);
    let (ty, body) = match &field.ty {
        Type::Object { .. } => (
            format!("Edit<'_, {}>", rust_type(table, &field.ty, "'static")),
            "child",
        ),
        Type::List { item, .. } if matches!(**item, Type::Object { .. }) => (
            format!("Items<'_, {}>", rust_type(table, item, "'static")),
            "children",
        ),
        ty => (format!("Slot<'_, {}>", slot_type(ty)), "slot"),
    };
    format!("#[inline] pub fn {method}(&mut self) -> {ty} {{ self.{body}({json:?}) }}\n")
}

fn slot_type(ty: &Type) -> String {
    match ty {
        Type::Scalar(Scalar::Int32 | Scalar::Int64) => "i64".to_owned(),
        Type::Scalar(Scalar::Bool) => "bool".to_owned(),
        Type::Scalar(Scalar::Double) => "f64".to_owned(),
        Type::Scalar(Scalar::Quantity | Scalar::IntOrString) => "IntOrString".to_owned(),
        Type::Scalar(_) => "String".to_owned(),
        Type::List { item, .. } => format!("Vec<{}>", slot_type(item)),
        Type::Map { .. } => "jsontree::Map".to_owned(),
        Type::Any(_) | Type::Object { .. } | Type::Builtin { .. } => "Value".to_owned(),
    }
}

fn rust_type(table: &Table, ty: &Type, lifetime: &str) -> String {
    match ty {
        Type::Scalar(Scalar::Int32 | Scalar::Int64) => "i64".to_owned(),
        Type::Scalar(Scalar::Bool) => "bool".to_owned(),
        Type::Scalar(Scalar::Double) => "f64".to_owned(),
        Type::Scalar(Scalar::Quantity | Scalar::IntOrString) | Type::Any(_) => format!("&{lifetime} Value"),
        Type::Scalar(_) => format!("&{lifetime} str"),
        Type::List { item, .. } => format!("crate::List<{lifetime}, {}>", rust_type(table, item, lifetime)),
        Type::Map { value, .. } => format!("crate::Map<{lifetime}, {}>", rust_type(table, value, lifetime)),
        Type::Object { id, .. } | Type::Builtin { id, .. } => {
            let (module, name) = module_and_name(table.def(*id));
            format!("{module}::{name}<{lifetime}>")
        }
    }
}

/// Converts a JSON name to snake case. An acronym is one word, also in the plural: `podCIDRs`
/// becomes `pod_cidrs`.
fn method_name(json: &str) -> String {
    let letters: Vec<char> = json.trim_start_matches('$').replace('-', "_").chars().collect();
    let is_lower = |at: usize| letters.get(at).is_some_and(char::is_ascii_lowercase);
    let mut name = String::new();
    for (at, letter) in letters.iter().enumerate() {
        if at > 0 && letter.is_ascii_uppercase() {
            let ends_plural = letters.get(at + 1) == Some(&'s') && !is_lower(at + 2);
            if !letters[at - 1].is_ascii_uppercase() || (is_lower(at + 1) && !ends_plural) {
                name.push('_');
            }
        }
        name.push(letter.to_ascii_lowercase());
    }
    if ["continue", "enum", "ref", "type"].contains(&name.as_str()) {
        name.push('_');
    }
    name
}
