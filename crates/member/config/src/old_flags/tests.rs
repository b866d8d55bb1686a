use std::time::Duration;

use super::*;
use crate::tests::{config, exit, load_with, output_text, with_file};
use crate::{AutoCompaction, Config, Discovery, Gate, Loaded};

/// Flags and keys of etcd 3.4 to 3.6.
const NAMES: &str = include_str!("names.txt");

fn names(kind: &str) -> Vec<&'static str> {
    let rows = NAMES.lines().filter_map(|line| line.strip_prefix(kind));
    let names: Vec<_> = rows.filter_map(|row| row.split(' ').nth(1)).collect();
    assert!(names.len() > 100);
    names
}

/// Returns the warnings that a start without settings does not have, with their fields.
fn warnings(notices: &[Record]) -> Vec<String> {
    let usual = config(&[]).1;
    let is_usual = |notice: &Record| usual.iter().any(|one| one.message() == notice.message());
    let warnings = notices
        .iter()
        .filter(|notice| notice.level() == Level::Warn);
    warnings
        .filter(|notice| !is_usual(notice))
        .map(|notice| format!("{} {}", notice.message(), notice.fields_json()))
        .collect()
}

/// Loads one setting as a flag, as a variable and as a key, and returns each configuration with its warnings.
fn load_three_ways(name: &str, text: &str, yaml: &str) -> [(Config, Vec<String>); 3] {
    let by_variable = match load_with(&[], &[(&variable_name(name), text)]) {
        Loaded::Start { config, notices } => (*config, notices),
        Loaded::Exit(exit) => panic!("{name}: {exit:?}"),
    };
    let by_flag = config(&[&format!("--{name}={text}")]);
    let by_key = with_file(&format!("{name}: {yaml}"), |file| config(&[file]));
    [by_flag, by_variable, by_key].map(|(config, notices)| (config, warnings(&notices)))
}

#[test]
fn every_flag_variable_and_key_of_older_versions_is_known() {
    for name in names("flag") {
        assert!(flag_table::find(name).is_some(), "--{name}");
        assert!(FlagSet::new().has_variable(&variable_name(name)), "{name}");
    }
    for path in names("key") {
        let text = format!("{}:", path.replace('.', ":\n  "));
        let (_, notices) = with_file(&text, |file| config(&[file]));
        let warnings = warnings(&notices).concat();
        assert!(!warnings.contains("unknown key"), "{warnings}");
    }
}

/// Old flag, its value as text and in a file, and the same setting in the flags of etcd 3.7.
#[rustfmt::skip]
const SUCCESSORS: &[(&str, &str, &str, &str)] = &[
    ("debug", "true", "true", "--log-level=debug"),
    ("log-output", "stdout", "[stdout]", "--log-outputs=stdout"),
    ("experimental-bootstrap-defrag-threshold-megabytes", "7", "7", "--bootstrap-defrag-threshold-megabytes=7"),
    ("experimental-compact-hash-check-enabled", "true", "true", "--feature-gates=CompactHashCheck=true"),
    ("experimental-compact-hash-check-time", "7s", "7000000000", "--compact-hash-check-time=7s"),
    ("experimental-compaction-batch-limit", "7", "7", "--compaction-batch-limit=7"),
    ("experimental-compaction-sleep-interval", "7s", "7000000000", "--compaction-sleep-interval=7s"),
    ("experimental-corrupt-check-time", "7s", "7000000000", "--corrupt-check-time=7s"),
    ("experimental-downgrade-check-time", "7s", "7000000000", "--downgrade-check-time=7s"),
    ("experimental-enable-distributed-tracing", "true", "true", "--enable-distributed-tracing=true"),
    ("experimental-initial-corrupt-check", "true", "true", "--feature-gates=InitialCorruptCheck=true"),
    ("experimental-memory-mlock", "true", "true", "--memory-mlock=true"),
    ("experimental-peer-skip-client-san-verification", "true", "true", "--peer-skip-client-san-verification=true"),
    ("experimental-snapshot-catch-up-entries", "7", "7", "--snapshot-catchup-entries=7"),
    ("experimental-snapshot-catchup-entries", "7", "7", "--snapshot-catchup-entries=7"),
    ("experimental-stop-grpc-service-on-defrag", "true", "true", "--feature-gates=StopGRPCServiceOnDefrag=true"),
    ("experimental-txn-mode-write-with-shared-buffer", "false", "false", "--feature-gates=TxnModeWriteWithSharedBuffer=false"),
    ("experimental-warning-apply-duration", "7s", "7000000000", "--warning-apply-duration=7s"),
    ("experimental-warning-unary-request-duration", "7s", "7000000000", "--warning-unary-request-duration=7s"),
    ("experimental-watch-progress-notify-interval", "5s", "5000000000", "--watch-progress-notify-interval=5s"),
];

#[test]
fn old_name_acts_as_its_successor_with_one_warning_that_names_it() {
    let default = format!("{:?}", config(&[]).0);
    for &(name, text, yaml, new) in SUCCESSORS {
        let expected = format!("{:?}", config(&[new]).0);
        assert_ne!(expected, default, "{new}");
        let new_name = new.rsplit_once('=').unwrap().0;
        for (config, warnings) in load_three_ways(name, text, yaml) {
            assert_eq!(format!("{config:?}"), expected, "{name}");
            assert_eq!(warnings.len(), 1, "{warnings:?}");
            assert!(warnings[0].contains(name) && warnings[0].contains(new_name));
        }
    }
}

#[test]
fn old_names_of_settings_that_need_another_one_act_as_their_successors() {
    let (old, notices) = config(&[
        "--experimental-enable-distributed-tracing",
        "--experimental-distributed-tracing-address=a:1",
        "--experimental-distributed-tracing-service-name=b",
        "--experimental-distributed-tracing-instance-id=c",
        "--experimental-distributed-tracing-sampling-rate=7",
        "--experimental-enable-lease-checkpoint",
        "--experimental-enable-lease-checkpoint-persist",
        "--experimental-enable-v2v3=/d",
        "--enable-v2",
    ]);
    let (new, _) = config(&[
        "--enable-distributed-tracing",
        "--distributed-tracing-address=a:1",
        "--distributed-tracing-service-name=b",
        "--distributed-tracing-instance-id=c",
        "--distributed-tracing-sampling-rate=7",
        "--feature-gates=LeaseCheckpoint=true,LeaseCheckpointPersist=true",
        "--v2-prefix=/d",
        "--enable-v2",
    ]);
    assert_eq!(format!("{old:?}"), format!("{new:?}"));
    assert_eq!(warnings(&notices).len(), 8);
    let (empty, _) = config(&["--enable-v2", "--experimental-enable-v2v3="]);
    assert_eq!(empty.v2_prefix.unwrap(), "/v2store");
}

#[test]
fn old_setting_without_meaning_changes_nothing_and_gets_one_warning() {
    let default = format!("{:?}", config(&[]).0);
    for (name, text, yaml) in [
        ("auto-compaction-mode", "", "''"),
        ("debug", "false", "false"),
        ("discovery-fallback", "proxy", "proxy"),
        ("discovery-proxy", "http://a:1", "http://a:1"),
        ("experimental-backend-bbolt-freelist-type", "map", "map"),
        ("log-package-levels", "etcdmain=DEBUG", "etcdmain=DEBUG"),
        ("logger", "capnslog", "capnslog"),
        ("next-cluster-version-compatible", "true", "true"),
        ("proxy", "off", "'off'"),
        ("proxy", "off", "off"),
        ("proxy-dial-timeout", "7", "7"),
        ("proxy-failure-wait", "7", "7"),
        ("proxy-read-timeout", "7", "7"),
        ("proxy-refresh-interval", "7", "7"),
        ("proxy-write-timeout", "7", "7"),
        ("v2-deprecation", "not-yet", "not-yet"),
    ] {
        for (config, warnings) in load_three_ways(name, text, yaml) {
            assert_eq!(format!("{config:?}"), default, "{name}");
            assert_eq!(warnings.len(), 1, "{name}: {warnings:?}");
        }
    }
}

#[test]
fn old_variable_or_key_with_an_invalid_value_only_gets_a_warning() {
    let default = format!("{:?}", config(&[]).0);
    for name in [
        "debug",
        "experimental-compaction-batch-limit",
        "experimental-watch-progress-notify-interval",
        "proxy-dial-timeout",
    ] {
        let variable = variable_name(name);
        let by_variable = match load_with(&[], &[(&variable, "bad")]) {
            Loaded::Start { config, notices } => (*config, notices),
            Loaded::Exit(exit) => panic!("{name}: {exit:?}"),
        };
        let by_key = with_file(&format!("{name}: bad"), |file| config(&[file]));
        for ((config, notices), source) in [(by_variable, &*variable), (by_key, name)] {
            assert_eq!(format!("{config:?}"), default, "{source}");
            let warnings = warnings(&notices);
            assert_eq!(warnings.len(), 1, "{warnings:?}");
            assert!(warnings[0].contains("invalid") && warnings[0].contains(source));
        }
    }
    for (config, warnings) in load_three_ways("proxy", "bad", "bad") {
        assert_eq!(
            (format!("{config:?}"), warnings.len()),
            (default.clone(), 1)
        );
    }
    let current = [("ETCD_COMPACTION_BATCH_LIMIT", "bad")];
    assert_eq!(exit(&[], &current).code, 1);
}

#[test]
fn successor_that_is_set_overrides_old_name() {
    let (config, notices) = config(&[
        "--compaction-batch-limit=5",
        "--experimental-compaction-batch-limit=7",
        "--feature-gates=InitialCorruptCheck=false",
        "--experimental-initial-corrupt-check",
        "--experimental-compact-hash-check-enabled",
    ]);
    assert_eq!(config.compaction_batch_limit, 5);
    assert!(!config.feature_gates.is_enabled(Gate::InitialCorruptCheck));
    assert!(config.feature_gates.is_enabled(Gate::CompactHashCheck));
    let warnings = warnings(&notices).concat();
    assert_eq!(warnings.matches("is also set").count(), 2, "{warnings}");
    let (all, _) = self::config(&[
        "--feature-gates=AllAlpha=true",
        "--experimental-initial-corrupt-check=false",
    ]);
    assert!(!all.feature_gates.is_enabled(Gate::InitialCorruptCheck));
}

#[test]
fn v2_proxy_is_refused_with_its_cause() {
    for exit in [
        exit(&["--proxy=on"], &[]),
        exit(&[], &[("ETCD_PROXY", "readonly")]),
        with_file("proxy: 'on'", |file| exit(&[file], &[])),
        with_file("proxy: on", |file| exit(&[file], &[])),
    ] {
        assert_eq!(exit.code, 1);
        assert!(output_text(&exit).contains("enables the v2 proxy"));
    }
}

#[test]
fn v2_discovery_founds_no_cluster_of_one_and_hides_its_token() {
    let url = "http://127.0.0.1:1/secret";
    for (config, warnings) in load_three_ways("discovery", url, url) {
        assert_eq!(config.discovery, Some(Discovery::V2));
        assert_eq!((config.initial_cluster.as_str(), warnings.len()), ("", 1));
    }
    let listen = "--listen-client-urls=http://127.0.0.1:1";
    let (named, notices) = config(&["--name=a", "--discovery", url, listen]);
    assert_eq!(named.initial_cluster, "");
    assert!(!format!("{notices:?}").contains("secret"));
    let (listed, _) = config(&["--discovery", url, "--initial-cluster=a=http://a:1"]);
    assert_eq!(listed.discovery, None);
}

#[test]
fn empty_compaction_mode_keeps_the_history_that_etcd_kept() {
    let compaction = |retention| {
        let retention = format!("--auto-compaction-retention={retention}");
        let (config, _) = config(&["--auto-compaction-mode=", &retention]);
        config.auto_compaction
    };
    assert_eq!(compaction("1"), AutoCompaction::Off);
    let period = Duration::from_secs(90);
    assert_eq!(compaction("90s"), AutoCompaction::Periodic(period));
}

#[test]
fn allowed_names_may_be_one_string_or_empty() {
    let text = "client-transport-security: {allowed-cn: a, allowed-hostname: ''}\n\
                peer-transport-security: {allowed-cn: 'b,c', allowed-hostname: d}";
    let (by_file, _) = with_file(text, |file| config(&[file]));
    let client = by_file.client_tls.options;
    let peer = by_file.peer_tls.options;
    assert_eq!(client.allowed_cns, ["a"]);
    assert!(client.allowed_hostnames.is_empty());
    assert_eq!(peer.allowed_cns, ["b,c"]);
    assert_eq!(peer.allowed_hostnames, ["d"]);
    let (by_flag, _) = config(&["--peer-cert-allowed-cn="]);
    assert!(by_flag.peer_tls.options.allowed_cns.is_empty());
}

#[test]
fn request_limit_above_the_largest_is_lowered_with_a_warning() {
    for (config, warnings) in load_three_ways("max-request-bytes", "1073741824", "1073741824") {
        assert_eq!(config.max_request_bytes, 256 << 20);
        assert!(warnings.concat().contains("lowered --max-request-bytes"));
    }
}

#[test]
fn later_stages_of_v2_deprecation_give_up_v2_keys() {
    for (stage, drops) in [
        ("not-yet", false),
        ("write-only", false),
        ("write-only-skip-check", true),
        ("write-only-drop-data", true),
        ("gone", true),
    ] {
        for (config, warnings) in load_three_ways("v2-deprecation", stage, stage) {
            assert_eq!(config.migration.drops_v2_keys, drops, "{stage}");
            assert_eq!(warnings.len(), 1, "{warnings:?}");
            assert_eq!(warnings[0].contains("--drop-v2-keys"), drops);
        }
    }
}
