//! A move with `--update-peer-urls` that is refused leaves the directory of etcd as it is.

use quorate_integration_tests::ServerSetup;
use quorate_integration_tests::polling::wait_until;

use super::{assert_refused, ctl_at, data};
use crate::assertions::assert_has;
use crate::launch::{members, quorate, start_all, with_args};

/// Returns the arguments that move the member `name` to `own_url`, in a cluster with the member `other`.
fn move_args(name: &str, own_url: &str, other: &str, other_url: &str) -> [String; 5] {
    [
        "--update-peer-urls".to_owned(),
        format!("--name={name}"),
        format!("--listen-peer-urls={own_url}"),
        format!("--initial-advertise-peer-urls={own_url}"),
        format!("--initial-cluster={name}={own_url},{other}={other_url}"),
    ]
}

#[test]
fn mistaken_move_is_refused_before_the_conversion() {
    let setups: [ServerSetup; 2] = members(&quorate(), "http", |_| Vec::new());
    let mut servers = start_all(&setups);
    ctl_at(&setups[0], "put key value");
    for server in &mut servers {
        server.terminate().unwrap();
    }
    let [mut first, second] = setups;
    data("to-etcd", &first.data_dir());
    let new_places = [(); 2].map(|()| ServerSetup::new(&quorate()).unwrap());
    let [first_url, second_url] = new_places.each_ref().map(ServerSetup::peer_url);

    let reason = "finds members by name";
    let args = move_args("typo", &first_url, "m1", &second_url);
    first = assert_refused(first, &args, reason);
    let mut check = first.spawn_with(&["--check"]).unwrap();
    wait_until("the end of the check", || check.poll().unwrap().is_some());
    let report = check.log_since_start();
    assert_has(&report, &["The member would not start", reason]);
    drop(check);

    let first = with_args(first, &move_args("m0", &first_url, "m1", &second_url));
    let second = with_args(second, &move_args("m1", &second_url, "m0", &first_url));
    let setups = [first, second];
    let _servers = start_all(&setups);
    assert_eq!(ctl_at(&setups[0], "get key"), "key\nvalue\n");
}
