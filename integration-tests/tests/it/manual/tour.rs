//! Runs the commands of the manual's tour as they are written.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::thread;
use std::time::{Duration, Instant};

use quorate_integration_tests::skip;
use rustix::process::{Pid, Signal, kill_process_group};

use super::page::all_blocks;
use super::site::shell;
use crate::machine::lock_machine;

const PAGE: &str = include_str!("../../../../docs/start/tour.md");
const PORTS: [u16; 6] = [23791, 23792, 23793, 23801, 23802, 23803];
const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn commands_of_the_tour_succeed_and_print_what_it_shows() {
    let _turn = lock_machine();
    if PORTS
        .iter()
        .any(|port| TcpListener::bind(("127.0.0.1", *port)).is_err())
    {
        return skip("the tour: one of its ports is in use").unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    let blocks = all_blocks(PAGE);
    let output = File::create(dir.path().join("output")).unwrap();
    let script = String::from_iter(blocks.iter().map(|block| block.script));
    let mut shell = shell(dir.path(), &script);
    shell.process_group(0);
    shell.stdout(output.try_clone().unwrap()).stderr(output);
    let mut shell = shell.spawn().unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while shell.try_wait().unwrap().is_none() && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(100));
    }
    // Members are left only after a failure.
    let _ = kill_process_group(Pid::from_child(&shell), Signal::KILL);
    let status = shell.wait().unwrap();
    let output = fs::read_to_string(dir.path().join("output")).unwrap();
    assert!(status.success(), "{status}\n{output}");
    let mut printed = output.lines();
    for shown in blocks.iter().flat_map(|block| block.shown.lines()) {
        assert!(
            printed.any(|line| line == shown),
            "no {shown:?} in\n{output}"
        );
    }
}
