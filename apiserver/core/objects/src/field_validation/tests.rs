use super::*;
use jsontree::json;

fn deployment() -> GroupVersionKind {
    GroupVersionKind::new("apps", "v1", "Deployment")
}

fn read(
    kind: &GroupVersionKind,
    body: &str,
    format: BodyFormat,
    validation: FieldValidation,
) -> Result<Decoded, ApiError> {
    let schema = kubeschema::schema_for(&kind.group, &kind.version, &kind.kind);
    let target = Target {
        kind,
        schema,
        validation,
    };
    decode(body.as_bytes(), format, target)
}

const ODD: &str = r#"{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":"d"},"spec":{"unknown1":1,
    "unknown1":2,"paused":true,"paused":false,"template":{"spec":{"containers":[{"name":"c","unknownNested":"x",
    "imagePullPolicy":"Always","imagePullPolicy":"Never"}]}}}}"#;

#[test]
fn strict_decoding_names_unknown_and_repeated_fields_in_their_order() {
    let error = read(&deployment(), ODD, BodyFormat::Json, FieldValidation::Strict).unwrap_err();
    assert_eq!(error.code, 400);
    assert_eq!(
        error.message,
        "Deployment in version \"v1\" cannot be handled as a Deployment: strict decoding error: unknown field \
         \"spec.unknown1\", duplicate field \"spec.paused\", unknown field \
         \"spec.template.spec.containers[0].unknownNested\", duplicate field \
         \"spec.template.spec.containers[0].imagePullPolicy\""
    );
}

#[test]
fn warnings_and_ignoring_drop_unknown_fields_and_keep_the_last_value() {
    let warned = read(&deployment(), ODD, BodyFormat::Json, FieldValidation::Warn).unwrap();
    assert_eq!(warned.warnings.len(), 4);
    assert_eq!(warned.warnings[0], "unknown field \"spec.unknown1\"");
    let container = &warned.value["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(*container, json!({"name": "c", "imagePullPolicy": "Never"}));
    let ignored = read(&deployment(), ODD, BodyFormat::Json, FieldValidation::Ignore).unwrap();
    assert!(ignored.warnings.is_empty());
    assert_eq!(ignored.value, warned.value);
}

#[test]
fn wrong_types_read_as_in_upstream() {
    let cases = [
        (
            json!({"spec": {"replicas": "3"}}),
            "json: cannot unmarshal string into Go struct field DeploymentSpec.spec.replicas of type int32",
        ),
        (
            json!({"metadata": {"labels": {"a": 1}}}),
            "json: cannot unmarshal number into Go struct field ObjectMeta.metadata.labels of type string",
        ),
        (
            json!({"spec": {"template": {"spec": {"containers": {"name": "c"}}}}}),
            "json: cannot unmarshal object into Go struct field PodSpec.spec.template.spec.containers of type \
             []v1.Container",
        ),
        (
            json!({"spec": {"template": {"spec": {"containers": [{"resources": {"limits": {"cpu": "much"}}}]}}}}),
            "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'",
        ),
    ];
    for (body, text) in cases {
        let error = read(
            &deployment(),
            &body.to_string(),
            BodyFormat::Json,
            FieldValidation::Ignore,
        )
        .unwrap_err();
        assert_eq!(
            error.message,
            format!("Deployment in version \"v1\" cannot be handled as a Deployment: {text}")
        );
    }
}

#[test]
fn the_normal_form_is_what_typed_objects_print() {
    let body = json!({
        "metadata": {"name": "d", "namespace": "", "labels": {}, "creationTimestamp": null, "generation": 0,
            "annotations": {"empty": ""}},
        "spec": {"replicas": 0, "minReadySeconds": 0, "paused": false, "strategy": {},
            "template": {"spec": {"volumes": [{"name": "v", "emptyDir": {}}], "tolerations": [],
                "containers": [{"name": "c", "resources": {"requests": {"cpu": 0.5, "memory": "1024Mi"}}}]}}},
    });
    let decoded = read(
        &deployment(),
        &body.to_string(),
        BodyFormat::Json,
        FieldValidation::Strict,
    )
    .unwrap();
    assert_eq!(
        decoded.value,
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": "d", "annotations": {"empty": ""}},
            "spec": {"replicas": 0, "strategy": {}, "template": {"spec": {
                "volumes": [{"name": "v", "emptyDir": {}}],
                "containers": [{"name": "c", "resources": {"requests": {"cpu": "500m", "memory": "1Gi"}}}]}}},
        })
    );
}

#[test]
fn yaml_and_protobuf_give_the_same_object_as_json() {
    let kind = GroupVersionKind::new("", "v1", "ConfigMap");
    let value =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"1": "x"}});
    let yaml = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata:\n  1: x\n";
    let read_yaml = read(&kind, yaml, BodyFormat::Yaml, FieldValidation::Strict).unwrap();
    assert_eq!(read_yaml.value, value);
    let target = Target {
        kind: &kind,
        schema: kubeschema::schema_for("", "v1", "ConfigMap"),
        validation: FieldValidation::Strict,
    };
    let bytes = kubeschema::protobuf::encode(&value).unwrap();
    assert_eq!(decode(&bytes, BodyFormat::Protobuf, target).unwrap().value, value);
}

#[test]
fn repeated_yaml_keys_are_named_with_their_lines() {
    let kind = GroupVersionKind::new("", "v1", "ConfigMap");
    let twice = "kind: ConfigMap\ndata:\n  a: p\n  a: q\n  b: p\n  b: q\nother: z\n";
    let error = read(&kind, twice, BodyFormat::Yaml, FieldValidation::Strict).unwrap_err();
    let why = "strict decoding error: yaml: unmarshal errors:\n  line 4: key \"a\" already set in map\n  line 6: key \
               \"b\" already set in map, unknown field \"other\"";
    assert!(error.message.ends_with(why), "{}", error.message);
    let read = read(&kind, twice, BodyFormat::Yaml, FieldValidation::Warn).unwrap();
    assert_eq!(read.value["data"], json!({"a": "q", "b": "q"}));
    assert_eq!(
        read.warnings,
        [
            "line 4: key \"a\" already set in map",
            "line 6: key \"b\" already set in map",
            "unknown field \"other\""
        ]
    );
}

#[test]
fn other_kinds_and_broken_text_are_rejected() {
    let broken = read(&deployment(), "{\"a\":", BodyFormat::Json, FieldValidation::Warn).unwrap_err();
    assert_eq!(broken.code, 400);
    assert!(
        broken
            .message
            .starts_with("the object provided is unrecognized (must be of type Deployment)")
    );
    let pod = r#"{"apiVersion":"v1","kind":"Pod"}"#;
    assert_eq!(
        read(&deployment(), pod, BodyFormat::Json, FieldValidation::Warn)
            .unwrap_err()
            .code,
        400
    );
    let version = r#"{"apiVersion":"apps/v1beta1","kind":"Deployment"}"#;
    assert_eq!(
        read(&deployment(), version, BodyFormat::Json, FieldValidation::Warn)
            .unwrap_err()
            .message,
        "the API version in the data (apps/v1beta1) does not match the expected API version (apps/v1)"
    );
}

#[test]
fn custom_resources_are_pruned_and_otherwise_left_alone() {
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {
        "size": {"type": "integer"}, "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}}});
    let kind = GroupVersionKind::new("example.com", "v1", "Toy");
    let table = kubeschema::custom::table(kind.clone(), Some(&schema));
    let target = Target {
        kind: &kind,
        schema: table.schema_for("example.com", "v1", "Toy"),
        validation: FieldValidation::Warn,
    };
    let body = json!({"kind": "Toy", "metadata": {"name": "t", "oops": 1},
        "spec": {"size": "big", "empty": [], "free": {"any": [null, {}]}}});
    let decoded = decode(body.to_string().as_bytes(), BodyFormat::Json, target).unwrap();
    assert_eq!(
        decoded.warnings,
        ["unknown field \"metadata.oops\"", "unknown field \"spec.empty\""]
    );
    assert_eq!(
        decoded.value["spec"],
        json!({"size": "big", "free": {"any": [null, {}]}})
    );
}

#[test]
fn the_problems_of_a_custom_resource_are_reported_in_the_steps_of_upstream() {
    let schema = json!({"type": "object", "properties": {"a": {"type": "object",
        "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true}}});
    let kind = GroupVersionKind::new("example.com", "v1", "Toy");
    let table = kubeschema::custom::table(kind.clone(), Some(&schema));
    let target = Target {
        kind: &kind,
        schema: table.schema_for("example.com", "v1", "Toy"),
        validation: FieldValidation::Warn,
    };
    let read = |body: &str| decode(body.as_bytes(), BodyFormat::Json, target);
    let body = r#"{"kind":"Toy","a":{"metadata":{"x":1}},"c":1,"b":1,"metadata":{"y":1},"c":2}"#;
    assert_eq!(
        read(body).unwrap().warnings,
        [
            r#"duplicate field "c""#,
            r#"unknown field "metadata.y""#,
            r#"unknown field "b""#,
            r#"unknown field "c""#,
            r#"unknown field "a.metadata.x""#,
        ]
    );
    let error = read(r#"{"kind":"Toy","a":{"metadata":{"name":1}}}"#).unwrap_err();
    assert!(error.message.contains(": a.metadata: Invalid value: "), "{error}");
    assert_eq!(read("null").unwrap_err().code, 400);
}

#[test]
fn invalid_unicode_becomes_the_replacement_character() {
    let parsed = parse_json(br#"["\ud83d", "\ude00\ud83d\ude00", "\\ud83d"]"#, None).unwrap();
    assert_eq!(parsed.value, json!(["\u{fffd}", "\u{fffd}\u{1f600}", "\\ud83d"]));
    assert_eq!(parse_json(b"\"a\xff\"", None).unwrap().value, "a\u{fffd}");
    assert!(parse_json(br#"["\ud83d", "\u12"]"#, None).is_err());
}

#[test]
fn micro_times_have_six_digits_and_the_zero_time_is_absent() {
    let kind = GroupVersionKind::new("coordination.k8s.io", "v1", "Lease");
    let spec = |time: &str| {
        let body = json!({"spec": {"renewTime": time}}).to_string();
        let decoded = read(&kind, &body, BodyFormat::Json, FieldValidation::Warn);
        decoded
            .map(|decoded| decoded.value["spec"].clone())
            .map_err(|error| error.code)
    };
    let renewed = json!({"renewTime": "2021-01-01T00:00:00.000001Z"});
    assert_eq!(spec("2021-01-01T02:00:00.000001+02:00"), Ok(renewed));
    assert_eq!(spec("0001-01-01T00:00:00.000000Z"), Ok(json!({})));
    for time in [
        "2021-01-01T00:00:00Z",
        "2021-01-01T00:00:00.123Z",
        "9999-12-31T23:59:59.000000-08:00",
    ] {
        assert_eq!(spec(time), Err(400), "{time}");
    }
}

#[test]
fn a_repeated_struct_or_map_is_merged() {
    let body = r#"{"metadata":{"name":"n","labels":{"a":"1","b":"1"}},"metadata":{"labels":{"b":"2"}}}"#;
    let decoded = read(&deployment(), body, BodyFormat::Json, FieldValidation::Warn).unwrap();
    assert_eq!(
        decoded.value["metadata"],
        json!({"name": "n", "labels": {"a": "1", "b": "2"}})
    );
}

#[test]
fn both_json_parsers_give_the_same_result() {
    let values = r#"-0 -1 01 +1 1. 1.0 1E2 1e999 18446744073709551616 -9223372036854775809 null nul [1,] {"a":1,}
        "\ud83d" "\ud83d\ude00" "\u0000\/" "\x" {"name":"a","n\u0061me":"b"} {"name":null,"name":null} {"x":null}"#;
    for value in values.split_whitespace() {
        for schema in [None, kubeschema::schema_for("", "v1", "Pod")] {
            // Only `serde_json` accepts the tab.
            let [usual, other] = [' ', '\t'].map(|space| {
                let body = format!(r#"{space}{{"spec":{{"containers":[{value}]}}}}"#);
                parse_json(body.as_bytes(), schema).map(|parsed| (parsed.value.to_string(), parsed.problems))
            });
            assert_eq!(usual, other, "{value}");
        }
    }
}

#[test]
fn compact_json_is_read_as_yaml_like_indented_json() {
    for members in [
        r#""a":[1,-2,true,null,"no","\u00e9\n"]"#,
        r#""a":1.0,"b":1e3"#,
        r#""a":1,"a":2"#,
        r#""<<":{}"#,
    ] {
        let [compact, indented] =
            ["", "  "].map(|space| parse_yaml(format!("{{{space}{members}}}").as_bytes(), None));
        assert_eq!(compact, indented, "{members}");
    }
}
