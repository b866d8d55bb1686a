//! Flags of parts that a build may leave out. `cargo xtask ci --full` also runs these tests without any feature.
use std::process::{Command, Output};

/// Flags that each need a feature, and whether this build has it.
#[rustfmt::skip]
const FLAGS: [(&[&str], &str, bool); 8] = [
    (&["--backup-url=file:///archive"], "backup", cfg!(feature = "backup")),
    (&["--console=true"], "console", cfg!(feature = "console")),
    (&["--console-edits"], "console", cfg!(feature = "console")),
    (&["--console-cert-auth"], "console", cfg!(feature = "console")),
    (&["--discovery-endpoints=127.0.0.1:1", "--discovery-token=t"], "discovery", cfg!(feature = "discovery")),
    (&["--discovery-srv=example.invalid"], "discovery", cfg!(feature = "discovery")),
    (&["--enable-pprof"], "profiler", cfg!(feature = "profiler")),
    (&["--enable-distributed-tracing"], "traces", cfg!(feature = "traces")),
];

/// Runs the program in an empty directory.
fn run(args: &[&str]) -> Output {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.current_dir(&dir).env_clear().args(args);
    command.output().unwrap()
}

#[test]
fn flag_is_refused_by_name_unless_its_feature_is_on() {
    for (flags, feature, is_built) in FLAGS {
        let output = run(&[flags, &["--check"]].concat());
        let text = String::from_utf8_lossy(&output.stdout);
        let name = flags[0].split('=').next().unwrap();
        let is_refused = text.contains(&format!("{name} needs the feature `{feature}`"));
        let outcome = (output.status.success(), is_refused);
        assert_eq!(outcome, (is_built, !is_built), "{output:?}");
        if !is_built {
            let error = quorate_server::start(flags).unwrap_err().to_string();
            assert!(error.starts_with(name), "{error}");
        }
    }
}

#[test]
fn proxy_is_refused_by_name_unless_its_feature_is_on() {
    for command in ["gateway", "grpc-proxy"] {
        let output = run(&[command, "start", "--help"]);
        let text = String::from_utf8_lossy(&output.stderr);
        let is_refused = text.contains(&format!("{command} needs the feature `proxies`"));
        let is_built = cfg!(feature = "proxies");
        assert_eq!((output.status.success(), is_refused), (is_built, !is_built));
    }
    assert_eq!(quorate_server::run_proxy(&["--name".into()], || {}), None);
}

#[test]
fn member_with_a_verbose_log_needs_no_feature() {
    let server = quorate_server::start(&["--log-level=debug", "--console=false"]).unwrap();
    let timeout = std::time::Duration::from_secs(30);
    server.wait_until_ready(timeout).unwrap();
    server.stop().unwrap();
}
