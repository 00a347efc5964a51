//! Content negotiation: chooses the encoding and the view (such as a table) of a response from
//! the `Accept` header.
//!
//! Follows apiserver/pkg/endpoints/handlers/negotiation. Clauses are tried by quality, then in order.
//! A clause with a view that the resource doesn't support is skipped.

use http::HeaderMap;
use http::header::{ACCEPT, USER_AGENT};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Json,
    PrettyJson,
    Yaml,
    Protobuf,
}

impl Encoding {
    pub(crate) fn media_type(self) -> &'static str {
        match self {
            Self::Json | Self::PrettyJson => "application/json",
            Self::Yaml => "application/yaml",
            Self::Protobuf => "application/vnd.kubernetes.protobuf",
        }
    }
}

/// The form in which a response presents its objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum View {
    Object,
    /// A `Table` in this version of `meta.k8s.io`.
    Table(&'static str),
    PartialMetadata(&'static str),
    /// A document of a non-resource endpoint in this version, such as aggregated discovery.
    Discovery(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Accepted {
    pub encoding: Encoding,
    pub view: View,
}

struct Clause<'a> {
    media_type: &'a str,
    params: Vec<(&'a str, &'a str)>,
    quality: f32,
}

impl Clause<'_> {
    fn param(&self, name: &str) -> Option<&str> {
        self.params
            .iter()
            .find(|(key, _)| *key == name)
            .map(|(_, value)| *value)
    }
}

/// When objects are sent as protobuf.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protobuf {
    Never,
    /// Only if the client accepts nothing else.
    LastResort,
    /// Whenever the client prefers it.
    IfPreferred,
}

/// The forms in which an endpoint can respond, besides the object itself in JSON and YAML.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Offer {
    pub protobuf: Protobuf,
    pub table: bool,
    /// The kinds of partial metadata.
    pub metadata: &'static [&'static str],
}

impl Offer {
    /// The offer for errors and discovery documents.
    pub(crate) const PLAIN: Self = Self {
        protobuf: Protobuf::LastResort,
        table: false,
        metadata: &[],
    };
}

/// Returns the best encoding and view, or `None` for 406. `pretty` is the client's parameter for indentation.
pub(crate) fn negotiate(headers: &HeaderMap, offer: Offer, pretty: Option<bool>) -> Option<Accepted> {
    negotiate_any(headers, pretty, offer.protobuf, |kind, group, version| {
        let version = ["v1", "v1beta1"].into_iter().find(|known| *known == version)?;
        match (group, kind) {
            ("meta.k8s.io", "Table") if offer.table => Some(View::Table(version)),
            ("meta.k8s.io", kind) if offer.metadata.contains(&kind) => Some(View::PartialMetadata(version)),
            _ => None,
        }
    })
}

/// Like [`negotiate`], but `view_of` maps the parameters `as`, `g` and `v` to a view.
pub(crate) fn negotiate_any(
    headers: &HeaderMap,
    pretty: Option<bool>,
    offered: Protobuf,
    view_of: impl Fn(&str, &str, &str) -> Option<View>,
) -> Option<Accepted> {
    let joined = headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .collect::<Vec<_>>()
        .join(",");
    let json = if pretty.unwrap_or_else(|| is_read_by_people(headers)) {
        Encoding::PrettyJson
    } else {
        Encoding::Json
    };
    if joined.trim().is_empty() {
        return Some(Accepted {
            encoding: json,
            view: View::Object,
        });
    }
    let mut clauses: Vec<Clause<'_>> = joined.split(',').filter_map(parse_clause).collect();
    clauses.sort_by(|a, b| b.quality.total_cmp(&a.quality));
    let mut protobuf = None;
    for clause in &clauses {
        let encoding = match clause.media_type {
            "application/json" | "application/*" | "*/*" => json,
            "application/yaml" => Encoding::Yaml,
            "application/vnd.kubernetes.protobuf" => Encoding::Protobuf,
            _ => continue,
        };
        let view = match ["as", "g", "v"].map(|name| clause.param(name).unwrap_or_default()) {
            ["", "", ""] => View::Object,
            [kind, group, version] => match view_of(kind, group, version) {
                Some(view) => view,
                None => continue,
            },
        };
        let accepted = Accepted { encoding, view };
        match (encoding, view) {
            (Encoding::Protobuf, View::Object) => match offered {
                Protobuf::Never => {}
                Protobuf::LastResort => protobuf = Some(accepted),
                Protobuf::IfPreferred => return Some(accepted),
            },
            // A list of `v1beta1` has a message of its own, which the schema table lacks.
            (Encoding::Protobuf, View::PartialMetadata(version))
                if version == "v1" || clause.param("as") == Some("PartialObjectMetadata") =>
            {
                return Some(accepted);
            }
            (Encoding::Protobuf, _) => {}
            _ => return Some(accepted),
        }
    }
    protobuf
}

/// Whether the client is curl, wget or a browser, which get indented JSON (`negotiate.go`, `isPrettyPrint`).
fn is_read_by_people(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).and_then(|value| value.to_str().ok());
    agent.is_some_and(|agent| {
        ["curl", "Wget", "Mozilla/5.0"]
            .iter()
            .any(|known| agent.starts_with(known))
    })
}

fn parse_clause(text: &str) -> Option<Clause<'_>> {
    let mut parts = text.split(';').map(str::trim);
    let media_type = parts.next().filter(|media_type| !media_type.is_empty())?;
    let mut clause = Clause {
        media_type,
        params: Vec::new(),
        quality: 1.0,
    };
    for part in parts {
        let (key, value) = part.split_once('=').unwrap_or((part, ""));
        let value = value.trim_matches('"');
        if key == "q" {
            clause.quality = value.parse().unwrap_or(0.0);
        } else {
            clause.params.push((key, value));
        }
    }
    (clause.quality > 0.0).then_some(clause)
}

#[cfg(test)]
mod tests {
    use super::{Accepted, Encoding, Offer, Protobuf, View, negotiate};
    use http::{HeaderMap, HeaderValue};

    fn accept(text: &'static str, views: bool) -> Option<Accepted> {
        let mut headers = HeaderMap::new();
        headers.insert("accept", HeaderValue::from_static(text));
        let offer = Offer {
            protobuf: if views {
                Protobuf::LastResort
            } else {
                Protobuf::Never
            },
            table: views,
            metadata: &["PartialObjectMetadata"],
        };
        negotiate(&headers, offer, None)
    }

    #[test]
    fn people_get_indented_answers_unless_they_say_otherwise() {
        let mut headers = HeaderMap::new();
        headers.insert("user-agent", HeaderValue::from_static("curl/8.5.0"));
        let encoding = |pretty| negotiate(&headers, Offer::PLAIN, pretty).map(|accepted| accepted.encoding);
        assert_eq!(encoding(None), Some(Encoding::PrettyJson));
        assert_eq!(encoding(Some(false)), Some(Encoding::Json));
    }

    #[test]
    fn protobuf_is_offered_only_for_forms_that_have_it() {
        assert_eq!(accept("application/vnd.kubernetes.protobuf", false), None);
        assert_eq!(
            accept(
                "application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io",
                true
            ),
            None
        );
        let metadata = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;v=v1;g=meta.k8s.io,application/json";
        assert_eq!(
            accept(metadata, false).map(|a| a.encoding),
            Some(Encoding::Protobuf)
        );
        assert_eq!(
            accept(
                "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io",
                true
            ),
            None
        );
    }

    #[test]
    fn a_view_needs_its_kind_and_may_have_the_older_version() {
        assert_eq!(accept("application/json;g=meta.k8s.io;v=v1", true), None);
        let older = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;v=v1beta1;g=meta.k8s.io";
        assert_eq!(
            accept(older, true).map(|a| a.view),
            Some(View::PartialMetadata("v1beta1"))
        );
    }

    #[test]
    fn the_first_clause_that_can_be_met_wins() {
        let table = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
        assert_eq!(accept(table, true).map(|a| a.view), Some(View::Table("v1")));
        assert_eq!(accept(table, false).map(|a| a.view), Some(View::Object));
        assert_eq!(
            accept("application/json;as=Table;v=v1;g=meta.k8s.io", false),
            None
        );
        let both = accept("application/vnd.kubernetes.protobuf,application/json", true);
        assert_eq!(both.map(|a| a.encoding), Some(Encoding::Json));
        let only = accept("application/vnd.kubernetes.protobuf", true);
        assert_eq!(only.map(|a| a.encoding), Some(Encoding::Protobuf));
        assert_eq!(accept("text/html", true), None);
        assert_eq!(
            accept("text/html, */*;q=0.1", true).map(|a| a.encoding),
            Some(Encoding::Json)
        );
    }
}
