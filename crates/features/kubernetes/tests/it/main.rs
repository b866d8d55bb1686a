//! Tests with values of a real API server, and with damaged and hostile ones.
#![cfg(test)]

use std::path::{Path, PathBuf};

use quorate_kubernetes::{Decoded, Manifest, Secrets, decode, decode_within};

const FIXTURES: [&str; 10] = [
    "ConfigMap",
    "CustomResourceDefinition",
    "Deployment",
    "Event",
    "Lease",
    "Node",
    "Pod",
    "Secret",
    "Service",
    "Widget",
];

/// Value in the Secret among the fixtures, and the start of its base64.
const PASSWORD: [&str; 2] = ["example-password", "ZXhhbXBsZS1wYXNz"];

fn path(kind: &str, ending: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/fixtures/{kind}.{ending}"))
}

fn fixture(kind: &str) -> Vec<u8> {
    std::fs::read(path(kind, "bin")).unwrap()
}

fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    for mut varint in [usize::from(number) << 3 | 2, bytes.len()] {
        while varint >= 0x80 {
            out.push(varint.to_le_bytes()[0] | 0x80);
            varint >>= 7;
        }
        out.push(varint.to_le_bytes()[0]);
    }
    [&out, bytes].concat()
}

fn object(api_version: &str, kind: &str, body: &[u8]) -> Vec<u8> {
    let type_meta = [field(1, api_version.as_bytes()), field(2, kind.as_bytes())].concat();
    [b"k8s\0".to_vec(), field(1, &type_meta), field(2, body)].concat()
}

fn hidden(value: &[u8]) -> Decoded {
    decode(value, Secrets::Hide).unwrap()
}

fn widget(json: &str) -> Vec<u8> {
    format!(r#"{{"apiVersion":"a/v1","kind":"W","v":{json}}}"#).into_bytes()
}

/// Returns each prefix of a value, and the value with each bit flipped. The first four bytes stay.
fn damaged(value: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let flipped = (32..value.len() * 8).map(|bit| {
        let mut value = value.to_vec();
        value[bit / 8] ^= 1 << (bit % 8);
        value
    });
    (4..value.len())
        .map(|len| value[..len].to_vec())
        .chain(flipped)
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "rewrites the expected output on request"
)]
fn real_objects_are_shown_with_field_names() {
    for kind in FIXTURES {
        let decoded = hidden(&fixture(kind));
        if std::env::var_os("QUORATE_REWRITE").is_some() {
            std::fs::write(path(kind, "yaml"), &decoded.yaml).unwrap();
        }
        assert_eq!(
            decoded.yaml,
            std::fs::read_to_string(path(kind, "yaml")).unwrap()
        );
        assert_eq!(decoded.kind, kind);
        assert_eq!(decoded.has_hidden_data, kind == "Secret");
    }
}

#[test]
fn other_values_are_no_objects() {
    for value in [
        "",
        "k8s",
        "text",
        "{",
        "{}",
        r#"{"kind":"A"}"#,
        r#"{"apiVersion":"v1","kind":"\u001b"}"#,
    ] {
        assert_eq!(decode(value.as_bytes(), Secrets::Hide), None, "{value}");
    }
}

#[test]
fn encrypted_value_names_provider_and_key() {
    let decoded = hidden(b"k8s:enc:aescbc:v1:key1:\xff:\n");
    assert_eq!(decoded.kind, "encrypted");
    assert_eq!(
        decoded.yaml,
        "# encrypted by Kubernetes: provider aescbc v1, key key1\n"
    );
    assert_eq!(hidden(b"k8s:enc:a:b:\n:").yaml.lines().count(), 1);
}

#[test]
fn unknown_kinds_and_fields_are_shown_by_number() {
    let spec = [field(1, b"a"), field(1, b"\xff"), vec![16, 7]].concat();
    let body = [
        field(1, &[field(1, b"x1"), field(99, b"new")].concat()),
        field(2, &spec),
    ];
    assert_eq!(
        hidden(&object("a/v9", "New", &body.concat())).yaml,
        "apiVersion: a/v9\nkind: New\nmetadata:\n  \"99\": new\n  name: x1\n\"2\":\n  \"1\":\n  - a\n  - /w==\n  \"2\": 7\n"
    );
}

#[test]
fn secret_is_shown_on_request() {
    let decoded = decode(&fixture("Secret"), Secrets::Show).unwrap();
    assert!(
        decoded
            .yaml
            .contains("\n  password: ZXhhbXBsZS1wYXNzd29yZA==\n")
    );
    assert!(!decoded.has_hidden_data);
}

#[test]
fn damaged_secret_stays_hidden() {
    for value in damaged(&fixture("Secret")) {
        let yaml = hidden(&value).yaml;
        assert!(!PASSWORD.iter().any(|text| yaml.contains(text)), "{yaml}");
    }
}

#[test]
fn secret_hides_unknown_fields_and_json() {
    let body = [field(1, &field(99, b"word")), field(99, b"word")].concat();
    let json =
        br#"{"kind": "Secret","apiVersion":"v1","data":{"a":"d29yZA=="},"stringData":{"a":"word"},
        "metadata":{"annotations":{"a":"word"},"b":"word"},"c":["word"]}"#;
    for (value, count) in [(&object("v1", "Secret", &body)[..], 2), (json, 5)] {
        assert_eq!(
            hidden(value).yaml.matches("<hidden: 4 bytes>").count(),
            count
        );
    }
    assert_eq!(
        hidden(&json[..60]).yaml,
        "malformed: \"<hidden: 60 bytes>\"\n"
    );
}

#[test]
fn damaged_values_give_printable_text() {
    for kind in FIXTURES {
        for value in test_size::sample(9, damaged(&fixture(kind)).step_by(11)) {
            let yaml = decode(&value, Secrets::Show).map_or(String::new(), |decoded| decoded.yaml);
            assert!(!yaml.contains(|c: char| c.is_control() && c != '\n'));
        }
    }
}

#[test]
fn scalars_are_quoted_where_yaml_needs_it() {
    for (json, yaml) in [
        (r#""100m""#, "100m"),
        (r#""10.0.0.1""#, "10.0.0.1"),
        (r#""--port""#, "--port"),
        (r#""No""#, r#""No""#),
        (r#""1e3""#, r#""1e3""#),
        (r#""a: b""#, r#""a: b""#),
        (r#""{\"a\":'}""#, r#"'{"a":''}'"#),
        (r#""\u001b[2J\u202e\n""#, r#""\u001B[2J\u202E\n""#),
        (r#""a\n\n b""#, "|-\n  a\n\n   b"),
        (r#""a\n\n""#, "|+\n  a\n"),
        ("1e300", "1.0e+300"),
    ] {
        assert_eq!(
            hidden(&widget(json)).yaml,
            format!("apiVersion: a/v1\nkind: W\nv: {yaml}\n")
        );
    }
}

#[test]
fn deep_values_need_little_stack_and_bounded_output() {
    let json = |depth: usize| {
        let open = r#"{"a":"#.repeat(depth);
        let close = "}".repeat(depth);
        format!("{open}[{}0]{close}", "0,".repeat(10_000))
    };
    // The field 28 of a schema is `not`, another schema, and the field 8 is `default`, in JSON.
    let schema = |depth| {
        let inner = (0..depth).fold(field(8, &field(1, json(125).as_bytes())), |inner, _| {
            field(28, &inner)
        });
        object("apiextensions.k8s.io/v1", "JSONSchemaProps", &inner)
    };
    let unknown = (0..2_000).fold(Vec::new(), |inner, _| field(2, &inner));
    let values = [
        widget(&json(39)),
        widget(&json(120)),
        schema(45),
        schema(2_000),
        object("a/v1", "A", &unknown),
    ];
    let check = move || {
        for value in values {
            assert!(hidden(&value).yaml.len() < 50 * value.len());
        }
        assert_eq!(decode(&widget(&json(10_000)), Secrets::Hide), None);
    };
    let thread = std::thread::Builder::new().stack_size(192 << 10);
    thread.spawn(check).unwrap().join().unwrap();
}

#[test]
fn reference_to_a_secret_is_ordinary_json() {
    for json in [
        r#"{"name":"tls","ref":{"kind":"Secret","name":"my-cert"},"port":443}"#,
        r#"{"kind":"Secret","name":"my-cert"}"#,
        r#"[{"kind":"Secret"}]"#,
    ] {
        assert_eq!(decode(json.as_bytes(), Secrets::Hide), None);
        assert_eq!(decode(json.as_bytes(), Secrets::Show), None);
        assert!(!hidden(&widget(json)).has_hidden_data);
    }
}

#[test]
fn secret_inside_another_value_is_hidden() {
    let secret = r#"{"apiVersion":"v1","kind":"Secret","data":{"a":"c2VzYW1l"}}"#;
    let list = r#"{"apiVersion":"v1","kind":"SecretList","items":[{"data":{"a":"c2VzYW1l"}}]}"#;
    let manifest = "kind: Secret\nstringData:\n  a: c2VzYW1l\n";
    let config_map = field(2, &[field(1, b"a"), field(2, manifest.as_bytes())].concat());
    for value in [
        format!(r#"{{"apiVersion":"v1","kind":"List","items":[{secret}]}}"#).into_bytes(),
        format!(r#"{{"wanted":[{secret}]}}"#).into_bytes(),
        format!("[{secret}]").into_bytes(),
        list.into(),
        widget(secret),
        widget(&format!("{secret:?}")),
        object("v1", "ConfigMap", &config_map),
    ] {
        let decoded = hidden(&value);
        assert!(decoded.has_hidden_data && decoded.kind != "malformed");
        assert!(!decoded.yaml.contains("c2VzYW1l"), "{}", decoded.yaml);
        let shown = decode(&value, Secrets::Show);
        assert!(shown.is_none_or(|shown| shown.yaml.contains("c2VzYW1l")));
    }
}

#[test]
fn invisible_characters_are_escaped() {
    let yaml = hidden(&widget("\"ad\u{200b}min\u{e0041}\"")).yaml;
    assert!(yaml.ends_with("v: \"ad\\u200Bmin\\U000E0041\"\n"), "{yaml}");
}

#[test]
fn value_with_too_many_nodes_is_not_expanded_and_shows_no_secret() {
    let many = format!("[{}0]", "0,".repeat(1_000));
    assert_eq!(decode_within(&widget(&many), Secrets::Hide, 100), None);
    let fields = object("a/v1", "A", &field(2, &[8, 0].repeat(1_000)));
    let decoded = decode_within(&fields, Secrets::Hide, 100).unwrap();
    assert!(decoded.yaml.lines().count() < 10);
    let with_secret = widget(&format!(
        r#"[{many},{{"kind":"Secret","data":{{"a":"c2VzYW1l"}}}}]"#
    ));
    let decoded = decode_within(&with_secret, Secrets::Hide, 100).unwrap();
    assert!(decoded.has_hidden_data && !decoded.yaml.contains("c2VzYW1l"));
}

#[test]
fn manifests_lack_what_the_cluster_has_assigned() {
    for kind in FIXTURES {
        let yaml = Manifest::of(&fixture(kind)).unwrap().yaml().unwrap();
        assert!(yaml.starts_with("---\n") && yaml.contains("\napiVersion: "));
        assert!(yaml.contains(&format!("\nkind: {kind}\n")), "{yaml}");
        let (_, metadata) = yaml.split_once("\nmetadata:\n").unwrap();
        for field in [
            "\n  uid:",
            "managedFields",
            "\nstatus:",
            "clusterIP",
            "nodeName",
        ] {
            assert!(!metadata.contains(field), "{field} in {yaml}");
        }
        assert_eq!(yaml.contains(PASSWORD[1]), kind == "Secret");
    }
    assert!(Manifest::of(b"k8s:enc:aesgcm:v1:k:a").is_none());
}

#[test]
fn moved_manifests_keep_no_tie_to_the_old_namespace() {
    let moved = |kind: &str, fields: &str| {
        let json = format!(
            r#"{{"apiVersion":"v1","kind":"{kind}","metadata":{{"namespace":"old"}},{fields}}}"#
        );
        let mut manifest = Manifest::of(json.as_bytes()).unwrap();
        manifest.move_to("old", "new");
        let yaml = manifest.yaml().unwrap();
        yaml.split_once("  namespace: new\n").unwrap().1.to_owned()
    };
    let claim = moved("PersistentVolumeClaim", r#""spec":{"volumeName":"v"}"#);
    assert_eq!(claim, "spec: {}\n");
    let subjects = r#""subjects":[{"namespace":"old"},{"namespace":"other"}]"#;
    let expected = "subjects:\n- namespace: new\n- namespace: other\n";
    assert_eq!(moved("RoleBinding", subjects), expected);
    let headless = moved("Service", r#""spec":{"clusterIP":"None"}"#);
    assert_eq!(headless, "spec:\n  clusterIP: None\n");
}
