use super::*;

/// Texts, each with the JSON that etcd's library converts it to, or with `refused`.
const TEXTS: &str = include_str!("tests/texts.tsv");

fn read_bytes(bytes: &[u8]) -> Result<(FlagSet, Vec<Record>), String> {
    let mut flags = FlagSet::new();
    let mut notices = Vec::new();
    read(bytes, &mut flags, &mut notices)
        .map(|()| (flags, notices))
        .map_err(|error| error.to_string())
}

fn read_text(text: &str) -> Result<FlagSet, String> {
    read_bytes(text.as_bytes()).map(|(flags, _)| flags)
}

/// Returns the warnings about a text as they are logged, without the common message.
fn warnings(text: &str) -> Vec<String> {
    let (_, notices) = read_bytes(text.as_bytes()).unwrap();
    notices.iter().map(Record::fields_json).collect()
}

fn json(value: &Yaml) -> serde_json::Value {
    match value {
        Yaml::Null => serde_json::Value::Null,
        Yaml::Bool(state) => (*state).into(),
        Yaml::Int(number) => serde_json::Number::from_i128(*number).unwrap().into(),
        Yaml::Float(number) => match value.as_integer() {
            Some(whole) if number.abs() < 1e18 => json(&Yaml::Int(whole)),
            _ => (*number).into(),
        },
        Yaml::Text(text) => text.clone().into(),
        Yaml::List(items) => items.iter().map(json).collect(),
        Yaml::Mapping(mapping) => {
            let pairs = mapping
                .iter()
                .map(|(key, entry)| (key.clone(), json(&entry.value)));
            serde_json::Value::Object(pairs.collect())
        }
    }
}

#[test]
fn yaml_documents_are_decoded_as_in_etcd() {
    for row in TEXTS.lines().filter(|row| !row.starts_with('#')) {
        let (text, expected) = row.split_once('\t').unwrap();
        let text: String = serde_json::from_str(text).unwrap();
        let value = Document::parse(&text).and_then(|document| value::decode(&document));
        match (value, expected) {
            (Err(_), "refused") => {}
            (Ok(value), expected) if expected != "refused" => {
                let expected: serde_json::Value = serde_json::from_str(expected).unwrap();
                assert_eq!(json(&value), expected, "{text:?}");
            }
            (value, _) => panic!("{text:?}: {value:?}, not {expected}"),
        }
    }
}

#[test]
fn config_files_in_utf8_and_utf16_are_read() {
    let text = "# \u{e9}\u{1f600}\nname: m\u{e9}\n";
    let utf16 = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        "\u{feff}"
            .encode_utf16()
            .chain(text.encode_utf16())
            .flat_map(bytes)
            .collect()
    };
    for bytes in [
        text.as_bytes().to_vec(),
        format!("\u{feff}{text}").into_bytes(),
        format!("# put together\n\u{feff}{text}").into_bytes(),
        text.replace('\n', "\r\n").into_bytes(),
        text.replace('\n', "\r").into_bytes(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ] {
        let (flags, notices) = read_bytes(&bytes).unwrap();
        assert_eq!(flags.text("name"), "m\u{e9}", "{bytes:?}");
        assert!(notices.is_empty());
    }
    for (bytes, needle) in [
        (&b"a: 1\nname: \xe9\n"[..], "line 2: not UTF-8"),
        (b"\xff\xfea", "not UTF-16"),
        (b"\xff\xfe\x00\xd8", "not UTF-16"),
        (
            b"a: 1\nb: \x01\n",
            "line 2: control characters are not allowed",
        ),
        (b"\xef\xbd\x8e: [\n", "did not find expected node content"),
    ] {
        let error = read_bytes(bytes).unwrap_err();
        assert!(error.contains(needle), "{error}");
    }
}

#[test]
fn texts_at_which_the_parser_would_panic_are_read_or_refused() {
    for (text, name) in [
        ("name: |\n  a", "a"),
        ("name: |\n  a\n", "a\n"),
        ("name: >-\n  a", "a"),
        ("name: a !b, c # d!, e", "a !b, c"),
        ("{name: 'a!', data-dir: !!str b,}", "a!"),
        ("name: !<tag:yaml.org,2002:str> a", "a"),
    ] {
        assert_eq!(read_text(text).unwrap().text("name"), name, "{text}");
    }
    for text in ["a: \"\\", "a: [!b, c]", "a: ['!,', !<b>, c]", "{!!str,"] {
        assert!(
            read_text(text).unwrap_err().contains("yaml: line"),
            "{text}"
        );
    }
}

#[test]
fn no_short_text_of_indicators_panics() {
    const PARTS: [&str; 14] = [
        "!", "!<a>", ",", "[", "{", ": ", "|", " ", "\n ", "a", "\"", "\\", "%", "&a",
    ];
    let mut accepted = 0;
    for number in 0..PARTS.len().pow(4) {
        let part = |place| PARTS[number / PARTS.len().pow(place) % PARTS.len()];
        let text: String = (0..4).map(part).collect();
        accepted += usize::from(Document::parse(&text).is_ok());
    }
    assert!(accepted > 1_000);
}

#[test]
fn nesting_and_aliases_are_bounded() {
    let deep = format!("a: {}{}", "[".repeat(100_000), "]".repeat(100_000));
    let chain: String = (1..10_000)
        .map(|n| format!("a{n}: &a{n} [*a{}]\n", n - 1))
        .collect();
    let chain = format!("a0: &a0 1\n{chain}");
    let many = |n: usize| {
        format!(
            "a{n}: &a{n} [{}]\n",
            vec![format!("*a{}", n - 1); 10].join(",")
        )
    };
    let laughs = format!("a0: &a0 ha\n{}", (1..10).map(many).collect::<String>());
    for (text, needle) in [
        (deep, "nested deeper than"),
        (chain, "nested deeper than"),
        (laughs, "excessive aliasing"),
    ] {
        let error = read_text(&text).unwrap_err();
        assert!(error.contains(needle), "{error}");
    }
}

#[test]
fn unknown_keys_get_warning_with_suggestion() {
    let text = "name: m1\nETCD_LISTEN_CLIENT_URLS: a\nlisten_client_urls: a\nlisten-client-url: a\n--wal-dir: a\n\
                raft-read-timeout: 5s\ncert-file: a\nclient-transport-security:\n  Cert-File:\n  certfile: a\n  \
                name: a\npeer-transport-security: {peer-key-file: a}\ndiscovery-token: a\nzzz: a\n\
                experimental-max-learners: 5\nheartbeat: 5\nsnapshotCount: 5\n";
    let key = |line: u64, key: &str, meant: &str| {
        let meant = match meant {
            "" => String::new(),
            _ if meant.starts_with("--") => format!(",\"reason\":\"{meant}\""),
            _ => format!(",\"did-you-mean\":\"{meant}\""),
        };
        format!("{{\"line\":{line},\"key\":\"{key}\"{meant}}}")
    };
    assert_eq!(
        warnings(text),
        [
            key(2, "ETCD_LISTEN_CLIENT_URLS", "listen-client-urls"),
            key(3, "listen_client_urls", "listen-client-urls"),
            key(4, "listen-client-url", "listen-client-urls"),
            key(5, "--wal-dir", "wal-dir"),
            key(
                6,
                "raft-read-timeout",
                "--raft-read-timeout cannot be set in the file"
            ),
            key(7, "cert-file", "client-transport-security.cert-file"),
            key(
                10,
                "client-transport-security.certfile",
                "client-transport-security.cert-file"
            ),
            key(11, "client-transport-security.name", "name"),
            key(
                12,
                "peer-transport-security.peer-key-file",
                "peer-transport-security.key-file"
            ),
            key(13, "discovery-token", "discovery-config.token"),
            key(14, "zzz", ""),
            key(15, "experimental-max-learners", "max-learners"),
            key(16, "heartbeat", "heartbeat-interval"),
            key(17, "snapshotCount", "snapshot-count"),
        ]
    );
}

#[test]
fn file_without_settings_gets_warning() {
    for text in ["", "# name: a\n", "---\n", "{}"] {
        let mut notices = Vec::new();
        read(text.as_bytes(), &mut FlagSet::new(), &mut notices).unwrap();
        assert_eq!(notices.len(), 1, "{text}");
        assert!(notices[0].message().contains("has no settings"));
    }
}

#[test]
fn unknown_keys_after_first_20_are_only_counted() {
    let text: String = (0..1_000).map(|n| format!("x{n}: 1\n")).collect();
    let warnings = warnings(&text);
    assert_eq!((warnings.len(), &*warnings[20]), (21, "{\"count\":980}"));
}

#[test]
fn ignored_content_after_settings_gets_warning() {
    for (text, line) in [
        ("name: a\n---\n", None),
        ("name: a\n...\n# end\n", None),
        ("name: a\n---\nname: b\n", Some(3)),
        ("  name: a\ndata-dir: b\n", Some(2)),
        ("name: a\n...\n[\n", Some(3)),
    ] {
        let expected: Vec<String> = line
            .map(|line: u64| format!("{{\"line\":{line}}}"))
            .into_iter()
            .collect();
        assert_eq!(warnings(text), expected, "{text:?}");
    }
}

#[test]
fn go_field_names_with_text_values_are_rejected() {
    for (text, needle) in [
        ("CORS: '*'", "line 1: CORS is not a valid key; use cors"),
        (
            "a: 1\nlistenClientUrls: a",
            "line 2: listenClientUrls is not a valid key; use listen-client-urls",
        ),
    ] {
        let error = read_text(text).unwrap_err();
        assert!(error.contains(needle), "{error}");
    }
    assert!(read_text("cors: '*'\nHostWhitelist:\n").is_ok());
}

#[test]
fn last_spelling_of_key_in_sort_order_wins() {
    let flags = read_text("name: a\nNAME: b\nName:\nDATA-DIR: c\n").unwrap();
    assert_eq!((flags.text("name"), flags.text("data-dir")), ("a", "c"));
}

#[test]
fn values_are_read_as_etcd_reads_them() {
    let flags = read_text(
        "heartbeat-interval: 0x10\nELECTION-timeout: 1e3\nmax-wals: 010\nsnapshot-count: 7\nsnapshot-count: 8\n\
         grpc-keepalive-min-time: 600000000000\nlog-outputs: [stderr, a.log, stderr]\nname: 'x'\n\
         listen-client-urls: http://127.0.0.1:2, http://127.0.0.1:1\nunknown: {a: [1]}\ndata-dir:\n\
         client-transport-security:\n  cert-file:\n  client-cert-auth: false\nsocket-options: {reuse-port: on}\n\
         feature-gates: LeaseCheckpoint=true\ncors: ''\nmax-txn-ops: 200.0\n",
    )
    .unwrap();
    assert_eq!(flags.uint("heartbeat-interval"), 16);
    assert_eq!(flags.uint("election-timeout"), 1000);
    assert_eq!(flags.uint("max-wals"), 8);
    assert_eq!(flags.uint("snapshot-count"), 8);
    assert_eq!(flags.uint("max-txn-ops"), 200);
    assert_eq!(flags.nanos("grpc-keepalive-min-time"), 600_000_000_000);
    assert_eq!(flags.list("log-outputs"), ["a.log", "stderr"]);
    assert_eq!(flags.urls("listen-client-urls")[0].port(), 1);
    assert!(flags.bool("socket-reuse-port"));
    assert!(flags.is_default("cors") && flags.is_default("data-dir"));
}

#[test]
fn empty_config_file_gives_default_settings() {
    for text in ["", "\n", "# only a comment\n", "---\n", "{}", "null\n"] {
        let flags = read_text(text).unwrap_or_else(|error| panic!("{text:?}: {error}"));
        assert!(
            flag_table::all().all(|flag| flags.is_default(flag.name)),
            "{text:?}"
        );
    }
}

#[test]
fn values_of_wrong_type_are_rejected_with_their_key() {
    for (text, needle) in [
        (
            "heartbeat-interval: '5'",
            "heartbeat-interval must be a whole number of 0 or more, not a string",
        ),
        ("heartbeat-interval: -5", "heartbeat-interval must be"),
        ("heartbeat-interval: 5.5", "heartbeat-interval must be"),
        ("heartbeat-interval: true", "not a boolean"),
        (
            "name: 5",
            "name must be a string, not a number: put it in quotes",
        ),
        ("name: yes", "name must be a string, not a boolean"),
        (
            "grpc-keepalive-min-time: 5s",
            "grpc-keepalive-min-time must be a whole number of nanoseconds",
        ),
        ("pre-vote: 'true'", "pre-vote must be true or false"),
        (
            "log-outputs: stderr",
            "log-outputs must be a list of strings",
        ),
        (
            "cipher-suites: [1]",
            "cipher-suites must be a list of strings",
        ),
        ("max-concurrent-streams: 4294967296", "32-bit"),
        (
            "auto-compaction-retention: 5",
            "auto-compaction-retention must be a string",
        ),
        (
            "listen-client-urls: foo",
            "unexpected error setting up listen-client-urls: URL scheme must be",
        ),
        ("cors: x", "unexpected error setting up cors: URL scheme"),
        ("feature-gates: X", "missing bool value for X"),
        (
            "peer-transport-security: 3",
            "invalid peer-transport-security",
        ),
        (
            "client-transport-security: [a]",
            "invalid client-transport-security",
        ),
        (
            "- a",
            "the configuration file contains a list, not a mapping",
        ),
        ("a: [", "error converting YAML to JSON: yaml:"),
        ("a: b: c", "error converting YAML to JSON: yaml:"),
    ] {
        let error = read_text(text).unwrap_err();
        assert!(error.contains(needle), "{text:?}: {error}");
    }
}

#[test]
fn word_of_an_own_key_is_checked_and_that_of_etcd_is_left_to_its_rules() {
    for word in ["3.8.0", "3.6"] {
        let error = read_text(&format!("reported-version: '{word}'")).err();
        let expected = format!("line 1: reported-version must be 3.7 or 3.8, not \"{word}\"");
        assert!(error.is_some_and(|error| error.ends_with(&expected)));
    }
    for (word, version) in [("3.8", "3.8"), ("", "3.7")] {
        let flags = read_text(&format!("reported-version: '{word}'")).unwrap();
        assert_eq!(flags.text("reported-version"), version);
    }
    assert!(read_text("discovery-fallback: other\ninitial-cluster-state: ''").is_ok());
}

#[test]
fn a_period_needs_its_unit() {
    let periods = flag_table::current().filter(|flag| flag.kind == Kind::Period);
    let names: Vec<_> = periods.map(|flag| flag.name).collect();
    assert!(names.contains(&"backup-retention"));
    for name in names {
        let read = |text| read_text(&format!("{name}: {text}")).map(|f| f.value(name).clone());
        for number in [
            "30",
            "2592000",
            "604800000000000",
            "2.592e6",
            "1.5",
            "-1",
            "'2592000'",
        ] {
            let error = read(number).unwrap_err();
            assert!(
                error.contains(name) && error.contains("12h or 7d"),
                "{error}"
            );
        }
        assert_eq!(read("0"), Ok(Value::Duration(0)));
        assert_eq!(read("2s"), Ok(Value::Duration(2_000_000_000)));
    }
}
