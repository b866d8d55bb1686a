//! Commands in shell scripts: what they read from a pipe, and what they print for a shell.

use std::net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_integration_tests::{free_port, skip};

use super::program::Program;
use crate::launch::start_member;

/// Runs a script in the directory of `ctl`, which it knows as `$0`. Returns all its output.
fn script(ctl: &Program, endpoint: &str, text: &str) -> String {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("exec 2>&1; {text}")])
        .arg(&ctl.path);
    shell.env("ETCDCTL_ENDPOINTS", endpoint);
    let output = shell.current_dir(&ctl.dir).stdin(Stdio::null()).output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}

#[test]
fn lines_of_member_add_run_no_command_in_a_name() {
    let (setup, _server) = start_member(&[]);
    let ctl = Program::etcdctl(&setup);
    let url = format!("http://127.0.0.1:{}", free_port());
    let add = format!("\"$0\" member add 'm$(touch x)' --learner --peer-urls {url}");
    let text = format!("eval \"$({add} | grep ^ETCD)\"; echo \"$ETCD_NAME\"; ls");
    assert_eq!(
        script(&ctl, &setup.endpoint(), &text),
        "m$(touch x)\netcdctl\n"
    );
}

#[test]
fn txn_drops_no_part_of_its_input() {
    let (setup, _server) = start_member(&[]);
    let ctl = Program::etcdctl(&setup);
    let txn = |input: &str| {
        let text = format!("printf '{input}' | \"$0\" txn");
        script(&ctl, &setup.endpoint(), &text)
    };
    for (input, line) in [
        (r#"\nput b "hello world\n\n\n"#, 2),
        (r"\nput b hello world\n\n\n", 2),
        (r#"mod("a") = "0" && mod("a") = "2"\n\nput b 1\n\n\n"#, 1),
        (r"\nput b 1\n\n\n\nput c 2\n\n\n", 6),
    ] {
        let output = txn(input);
        assert!(output.contains(&format!("line {line}")), "{output}");
    }
    assert_eq!(txn(r"\nput b 1\n\n"), "Error: EOF\n");
    assert_eq!(ctl.ok("get b"), "");
    // A byte order mark is ignored.
    assert!(txn(r#"\357\273\277mod("a") = "0"\n\nput b 1\n\n\n"#).starts_with("SUCCESS"));
    assert_eq!(ctl.ok("get b"), "b\n1");
}

#[test]
fn interactive_watch_ignores_a_truncated_line() {
    let (setup, _server) = start_member(&[]);
    let ctl = Program::etcdctl(&setup);
    let output = script(&ctl, &setup.endpoint(), "printf 'wat' | \"$0\" watch -i");
    assert_eq!(output, "Error: error reading watch request line: EOF\n");
}

#[test]
fn silent_address_of_a_name_does_not_hide_the_other() {
    let (setup, _server) = start_member(&[]);
    let ctl = Program::etcdctl(&setup);
    let port = setup.endpoint().parse::<SocketAddr>().unwrap().port();
    let address = (Ipv6Addr::LOCALHOST, port).into();
    let endpoint = format!("two:{port}");
    let with_hosts = |command: &str| {
        let hosts = r"printf '::1 two\n127.0.0.1 two\n' > hosts";
        let inside = format!("mount --bind hosts /etc/hosts && {command}");
        let text = format!("{hosts}; unshare -Urm sh -c '{inside}' \"$0\"");
        script(&ctl, &endpoint, &text)
    };
    let silent = TcpListener::bind::<SocketAddr>(address);
    if silent.is_err() || !with_hosts("true").is_empty() {
        return skip("all: it needs IPv6 on loopback, and a namespace for mounts").unwrap();
    }
    // A listener ignores further connections once its backlog is full.
    let connect = || TcpStream::connect_timeout(&address, Duration::from_millis(500)).ok();
    let _waiting = Vec::from_iter(std::iter::from_fn(connect));
    assert_eq!(with_hosts("\"$0\" put a b"), "OK\n");
}
