//! Variables and files that don't reach a program as their author meant. The pods run, so these are warnings.

use crate::context::{Context, GRACE_PERIOD, metadata};
use crate::finding::Finding;
use crate::kind::{self, Kind};
use crate::references::{pod_selector, template};
use crate::report::Reference;
use crate::words::{list, span};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::{ConfigMap, Container, Pod, PodSpec, Secret, Volume};
use std::collections::{BTreeMap, BTreeSet};

const RULE: &str = "configuration";
/// So many containers, and so many variables and mounts of each, are examined.
const CONTAINERS: usize = 8;
const ITEMS: usize = 64;
/// For so many seconds, somebody may wonder why an edit has no effect.
const EDIT_RETENTION: i64 = 3600;

pub(super) fn examine(context: &Context<'_>, object: &Value) -> Option<Finding> {
    let spec = match Kind::from_object(object) {
        kind::POD => Pod::new(object).spec(),
        _ => template(object)?.spec(),
    };
    let namespace = metadata(object).namespace();
    let found = spec.all_containers().take(CONTAINERS).find_map(|container| {
        unexpanded(container).or_else(|| {
            copies(namespace, spec, container)
                .into_iter()
                .find_map(|(name, uses)| {
                    let source = context.find(&name)?;
                    let found = uses.iter().find_map(|used| wrong_key(&source, *used));
                    Some(
                        found
                            .or_else(|| outdated(context, object, container, &source, &uses))?
                            .see(Some(name)),
                    )
                })
        })
    });
    found.map(Finding::explains_nothing)
}

/// How a container gets a copy of a ConfigMap or Secret, which no later change reaches.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Use<'a> {
    AllVariables,
    Variable(&'a str),
    SubPath(&'a str),
}

fn copies<'a>(
    namespace: &str,
    spec: PodSpec<'a>,
    container: Container<'a>,
) -> BTreeMap<Reference, BTreeSet<Use<'a>>> {
    let mut all: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    let mut add = |kind: Kind<'_>, name: &str, used: Use<'a>| {
        if !name.is_empty() {
            all.entry(kind.named(namespace, name)).or_default().insert(used);
        }
    };
    for from in container.env_from().iter().take(ITEMS) {
        add(kind::CONFIG_MAP, from.config_map_ref().name(), Use::AllVariables);
        add(kind::SECRET, from.secret_ref().name(), Use::AllVariables);
    }
    for variable in container.env().iter().take(ITEMS) {
        let map = variable.value_from().config_map_key_ref();
        let secret = variable.value_from().secret_key_ref();
        add(kind::CONFIG_MAP, map.name(), Use::Variable(map.key()));
        add(kind::SECRET, secret.name(), Use::Variable(secret.key()));
    }
    let has_keys_as_files = |volume: &Volume<'_>| {
        volume.config_map().items().is_empty()
            && volume.secret().items().is_empty()
            && volume.config_map().optional().or(volume.secret().optional()) != Some(true)
    };
    for mount in container.volume_mounts().iter().take(ITEMS) {
        let path = mount.sub_path().trim_start_matches("./");
        let volume = spec.volumes().iter().find(|volume| volume.name() == mount.name());
        if let Some(volume) = volume.filter(has_keys_as_files)
            && !matches!(path, "" | ".")
        {
            add(kind::CONFIG_MAP, volume.config_map().name(), Use::SubPath(path));
            add(kind::SECRET, volume.secret().secret_name(), Use::SubPath(path));
        }
    }
    all
}

fn keys(source: &Value) -> impl Iterator<Item = &str> {
    let view = ConfigMap::new(source);
    view.data().keys().chain(view.binary_data().keys())
}

fn wrong_key(source: &Value, used: Use<'_>) -> Option<Finding> {
    let name = Reference::to(source);
    if let Use::SubPath(path) = used {
        return keys(source).all(|key| key != path).then(|| {
            let cause =
                format!("Its subPath {path} is no key of the {name}, so it mounts an empty directory.");
            Finding::warning(RULE, &cause, "Set subPath to one of the keys.")
                .evidence(&format!("It has the keys {}", list(keys(source))))
        });
    }
    let (key, _) = Secret::new(source).data().iter().find(|(key, value)| {
        name.kind() == kind::SECRET
            && [Use::AllVariables, Use::Variable(key)].contains(&used)
            && is_word_with_newline(value)
    })?;
    let cause =
        format!("The value of {key} in the {name} ends with a newline, which becomes part of the variable.");
    let remedy = "Encode the value with `echo -n`, or use stringData. Then restart the pods.";
    Some(Finding::warning(RULE, &cause, remedy).evidence("The value is a single word otherwise"))
}

/// Certificates and other documents rightly end with a newline.
fn is_word_with_newline(encoded: &str) -> bool {
    let value = BASE64_STANDARD.decode(encoded).unwrap_or_default();
    let word = value.trim_ascii_end();
    value.ends_with(b"\n") && !word.starts_with(b"{") && word.iter().all(u8::is_ascii_graphic)
}

/// Nothing records which key has changed, so the container must use all. Other tools than kubectl also
/// write when only a label changes, and mostly restart the pods themselves.
fn outdated(
    context: &Context<'_>,
    object: &Value,
    container: Container<'_>,
    source: &Value,
    uses: &BTreeSet<Use<'_>>,
) -> Option<Finding> {
    let writes = source["metadata"]["managedFields"].as_array()?.iter();
    let edits = writes.filter(|write| {
        write["manager"]
            .as_str()
            .is_some_and(|name| name.starts_with("kubectl"))
            && write["fieldsV1"].get("f:data").is_some()
    });
    let edited = edits
        .filter_map(|write| context.since(write["time"].as_str()))
        .min()?;
    let is_used = |key| {
        [Use::AllVariables, Use::Variable(key), Use::SubPath(key)]
            .iter()
            .any(|used| uses.contains(used))
    };
    if !(GRACE_PERIOD..EDIT_RETENTION).contains(&edited)
        || !keys(source).all(is_used)
        || Kind::from_object(object).group() == "batch"
    {
        return None;
    }
    let pods = match pod_selector(object) {
        Some(selector) => context
            .pods(metadata(object).namespace(), &selector)?
            .take(CONTAINERS)
            .collect::<Vec<_>>(),
        None => vec![object.clone()],
    };
    let is_older = |pod: &Value| {
        let status = Pod::new(pod)
            .status()
            .container_statuses()
            .iter()
            .find(|status| status.name() == container.name());
        status.and_then(|status| context.since(status.state().running().started_at())) > Some(edited)
    };
    (!pods.is_empty() && pods.iter().all(is_older)).then(|| {
        let cause = format!("The {} was changed after container {} started. Variables and subPath mounts keep their old values.", Reference::to(source), container.name());
        Finding::warning(RULE, &cause, "Restart the pods, for example with `kubectl rollout restart`.")
            .evidence(&format!("It was changed {} ago", span(edited)))
    })
}

fn unexpanded(container: Container<'_>) -> Option<Finding> {
    let variables: Vec<_> = container.env().iter().take(ITEMS).collect();
    let words: Vec<_> = container
        .command()
        .iter()
        .chain(container.args())
        .take(ITEMS)
        .collect();
    // An image's entrypoint or a script may expand its arguments.
    let has_no_shell =
        !container.command().is_empty() && !words.iter().any(|word| word.ends_with("sh") || *word == "-c");
    if has_no_shell && let Some(operator) = words.iter().find(|word| matches!(**word, "&&" | ">>")) {
        let cause = format!("Its program gets {operator} as an argument, because no shell runs the command.");
        let finding = Finding::warning(RULE, &cause, "Run the line with `sh -c`, as one item.");
        return Some(finding.evidence(&format!("It is in container {}", container.name())));
    }
    variables.iter().enumerate().find_map(|(index, variable)| {
        let name = variable.name();
        let reference = format!("$({name})");
        let earlier = &variables[..index];
        let may_be_set = !container.env_from().is_empty() || earlier.iter().any(|other| other.name() == name);
        let user = earlier
            .iter()
            .find(|other| other.value().split("$$").any(|part| part.contains(&reference)));
        let (cause, remedy) = if let Some(user) = user.filter(|_| !may_be_set) {
            (
                format!(
                    "{reference} isn't expanded in the variable {}, because {name} is defined after it.",
                    user.name()
                ),
                format!("Move {name} up in env."),
            )
        } else {
            let mut forms = [format!("${name}"), format!("${{{name}}}")].into_iter();
            let form = forms.find(|form| {
                has_no_shell
                    && words
                        .iter()
                        .any(|word| word.rsplit('=').next() == Some(form.as_str()))
            })?;
            (
                format!("The argument {form} isn't expanded, because no shell runs the command."),
                format!("Write {reference}."),
            )
        };
        Some(
            Finding::warning(RULE, &cause, &remedy)
                .evidence(&format!("It is in container {}", container.name())),
        )
    })
}
