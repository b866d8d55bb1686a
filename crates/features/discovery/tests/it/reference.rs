//! Discovery together with a member of etcd, through a service of etcd.

use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_discovery::{ServiceOptions, join_cluster};
use test_kit::KillOnDrop;

/// Starts etcd with the client URL and the peer URL in `urls`.
fn start(etcd: &OsStr, dir: &Path, urls: &[String], args: &[String], log: Stdio) -> KillOnDrop {
    let mut command = Command::new(etcd);
    command
        .env_clear()
        .arg("--name=etcd")
        .arg("--data-dir")
        .arg(dir)
        .args(args);
    command.args([
        "--listen-client-urls",
        &urls[0],
        "--advertise-client-urls",
        &urls[0],
    ]);
    command.args([
        "--listen-peer-urls",
        &urls[1],
        "--initial-advertise-peer-urls",
        &urls[1],
    ]);
    KillOnDrop(command.stderr(log).spawn().unwrap())
}

#[test]
#[ignore = "needs a real etcd"]
fn member_of_etcd_finds_the_same_cluster() {
    let etcd = std::env::var_os("QUORATE_REFERENCE_ETCD").unwrap();
    let dir = tempfile::tempdir().unwrap();
    let [own, free @ ..] = [(); 5].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let urls = free.map(|listener| format!("http://{}", listener.local_addr().unwrap()));
    let _service = start(
        &etcd,
        &dir.path().join("service"),
        &urls[..2],
        &[],
        Stdio::null(),
    );
    let mut put = Command::new(Path::new(&etcd).with_file_name("etcdctl"));
    put.args([
        "--endpoints",
        &urls[0],
        "--command-timeout=60s",
        "put",
        "/_etcd/registry/t/_config/size",
        "2",
    ]);
    assert!(put.env_clear().output().unwrap().status.success());
    let args = [
        "--discovery-token=t".to_owned(),
        format!("--discovery-endpoints={}", urls[0]),
    ];
    let mut member = start(
        &etcd,
        &dir.path().join("member"),
        &urls[2..],
        &args,
        Stdio::piped(),
    );
    let mut log = BufReader::new(member.0.stderr.take().unwrap())
        .lines()
        .map(Result::unwrap);
    log.find(|line| line.contains("waiting for peers from discovery service"))
        .unwrap();
    let options = ServiceOptions {
        endpoints: urls[..1].to_vec(),
        token: "t".into(),
        ..ServiceOptions::default()
    };
    let own = format!("quorate=http://{}", own.local_addr().unwrap());
    let cluster = join_cluster(&options, 0xb, &own).unwrap();
    assert_eq!(cluster, format!("etcd={},{own}", urls[3]));
    let joined = log
        .find(|line| line.contains("discovery joined cluster successfully"))
        .unwrap();
    assert!(
        joined.contains(&format!("\"cluster\":\"{cluster}\"")),
        "{joined}"
    );
}
