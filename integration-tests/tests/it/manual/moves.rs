//! The page about a move to new addresses.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::thread::sleep;
use std::time::Duration;

use quorate_integration_tests::free_port;
use quorate_integration_tests::polling::wait_for;

use super::page::{Block, blocks};
use super::site::{Site, free_url};
use crate::machine::share_machine;

const PAGE: &str = include_str!("../../../../docs/operate/move.md");
const RECORDED: &str = "recorded the new peer URLs; you can remove";

/// Returns the client URL and the peer URL of three members in a network.
fn urls_in(scheme: &str, network: &str) -> Vec<(String, String)> {
    let url = |member| format!("{scheme}://{network}.{member}:{}", free_port());
    (1..=3).map(|member| (url(member), url(member))).collect()
}

fn issue_certificates(site: &mut Site, issue: &Block, network: &str) {
    for member in 1..=3 {
        // On this machine, each connection comes from 127.0.0.1.
        site.set("IP", &format!("{network}.{member},IP:127.0.0.1"));
        site.on(member).run(issue);
    }
}

/// Listens at the old peer URLs, as the original of a copy would.
fn occupy(urls: &[(String, String)]) -> Vec<TcpListener> {
    let bind = |(_, peer): &(String, String)| {
        let listener = TcpListener::bind(peer.split_once("://").unwrap().1).unwrap();
        listener.set_nonblocking(true).unwrap();
        listener
    };
    urls.iter().map(bind).collect()
}

#[track_caller]
fn assert_never_called(listeners: &[TcpListener]) {
    for listener in listeners {
        assert!(listener.accept().is_err(), "{listener:?} was called");
    }
}

/// Asserts that each call has only asked for the member list.
#[track_caller]
fn assert_only_asked(listeners: &[TcpListener]) {
    for listener in listeners {
        while let Ok((call, _)) = listener.accept() {
            let mut request = String::new();
            BufReader::new(call).read_line(&mut request).unwrap();
            assert!(
                request.is_empty() || request.starts_with("GET /members "),
                "{request}"
            );
        }
    }
}

fn wait_until_recorded(site: &Site, members: &[usize]) {
    for member in members {
        wait_for(RECORDED, || site.log(*member));
    }
}

#[track_caller]
fn assert_listed(site: &Site, list: &Block, urls: &[(String, String)]) {
    for (member, (_, peer)) in (1..).zip(urls) {
        site.wait_for(&format!(" m{member}, {peer},"), list);
    }
}

/// Returns a cluster that has moved, and whose members still run with the flag.
fn moved_site(start: &Block) -> Site {
    let mut site = Site::start(3);
    site.expect_value("first");
    site.stop_all();
    site.set_urls(urls_in("http", "127.0.2"));
    site.serve_all(start);
    wait_until_recorded(&site, &[1, 2, 3]);
    site
}

/// Gives `m3` another peer URL in the cluster.
fn update_third_member(site: &mut Site, url: &str) {
    site.set("NEW_URL", url);
    let update = "quoratectl member update $(quoratectl member list | grep ' m3,' | cut -d, -f1) --peer-urls $NEW_URL";
    site.wait_for("updated", &update.into());
}

/// Waits until `m3` has applied its update. Another member may have responded before that.
fn wait_until_third_member_lists(site: &mut Site, url: &str) {
    let client_url = site.urls()[2].0.clone();
    site.set("CLIENT_URL", &client_url);
    let list = "ETCDCTL_ENDPOINTS=$CLIENT_URL quoratectl member list";
    site.wait_for(&format!(" m3, {url},"), &list.into());
}

/// Restarts `m3` at the URL of its update, with its outdated list.
fn restart_third_member(site: &mut Site) {
    let start = "quorate $FLAGS --update-peer-urls --listen-peer-urls $NEW_URL --initial-advertise-peer-urls $NEW_URL";
    site.serve(3, &start.into());
}

#[test]
fn copy_moves_with_tls_and_authentication_and_one_member_down() {
    let _turn = share_machine();
    let [issue, start, list] = blocks(PAGE);
    let plain_start = "quorate $FLAGS".into();
    let mut site = Site::new(3, false);
    site.sh("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ca -keyout ca.key -out ca.crt");
    site.further_flags = "--cert-file NAME.crt --key-file NAME.key \
        --peer-cert-file NAME.crt --peer-key-file NAME.key --peer-trusted-ca-file ca.crt --root-password secret --bcrypt-cost 4";
    site.set("ETCDCTL_CACERT", "ca.crt");
    site.set("ETCDCTL_USER", "root:secret");
    let old = urls_in("https", "127.0.1");
    site.set_urls(old.clone());
    issue_certificates(&mut site, &issue, "127.0.1");
    site.serve_all(&plain_start);
    site.wait_for("OK", &"quoratectl put $KEY first".into());
    site.expect_value("first");
    site.stop_all();

    let original = occupy(&old);
    let new = urls_in("https", "127.0.2");
    site.set_urls(new.clone());
    issue_certificates(&mut site, &issue, "127.0.2");
    site.serve(1, &start);
    site.serve(2, &start);
    wait_until_recorded(&site, &[1, 2]);
    assert_listed(&site, &list, &new);
    site.serve(1, &plain_start);
    site.serve(2, &plain_start);
    site.wait_for("OK", &"quoratectl put $KEY second".into());

    site.serve(3, &start);
    wait_until_recorded(&site, &[3]);
    site.expect_value("second");
    assert_never_called(&original);
}

#[test]
fn members_that_have_swapped_addresses_name_the_flag_and_move_despite_crashes() {
    let _turn = share_machine();
    let [_, start, list] = blocks(PAGE);
    let mut site = Site::start(3);
    site.expect_value("first");
    site.stop_all();
    let mut urls = site.urls().to_vec();
    urls.rotate_left(1);
    site.set_urls(urls.clone());
    site.serve(1, &"quorate $FLAGS".into());
    wait_for("restart all of them with --update-peer-urls", || {
        site.log(1)
    });

    for run_ms in [300, 1_500, 2_500, 3_500] {
        for member in 1..=3 {
            site.serve(member, &start);
        }
        sleep(Duration::from_millis(run_ms));
        site.kill_all();
    }
    site.serve_all(&start);
    assert_listed(&site, &list, &urls);
    site.expect_value("first");
}

#[test]
fn flag_that_stays_set_does_not_undo_a_later_update() {
    let _turn = share_machine();
    let [_, start, list] = blocks(PAGE);
    let mut site = moved_site(&start);
    let mut urls = site.urls().to_vec();

    urls[2].1 = free_url();
    update_third_member(&mut site, &urls[2].1);
    wait_until_third_member_lists(&mut site, &urls[2].1);
    restart_third_member(&mut site);
    site.serve(1, &start);
    site.serve(2, &start);
    site.wait_for("OK", &"quoratectl put $KEY second".into());
    site.expect_value("second");
    for member in 1..=3 {
        assert!(!site.log(member).contains("dialing the other members"));
    }
    assert_listed(&site, &list, &urls);
}

#[test]
fn member_that_has_missed_its_own_update_catches_up_at_its_new_url() {
    let _turn = share_machine();
    let [_, start, list] = blocks(PAGE);
    let mut site = moved_site(&start);
    let mut urls = site.urls().to_vec();

    site.stop(3);
    urls[2].1 = free_url();
    update_third_member(&mut site, &urls[2].1);
    restart_third_member(&mut site);
    site.serve(1, &start);
    site.serve(2, &start);
    wait_for("dialing the other members", || site.log(3));
    wait_until_recorded(&site, &[3]);
    site.wait_for("OK", &"quoratectl put $KEY second".into());
    site.expect_value("second");
    assert_listed(&site, &list, &urls);
}

#[test]
fn member_that_has_missed_an_update_forms_a_quorum_with_the_updated_one() {
    let _turn = share_machine();
    let [_, start, _] = blocks(PAGE);
    let mut site = moved_site(&start);
    site.stop(2);
    let url = free_url();
    update_third_member(&mut site, &url);
    wait_until_third_member_lists(&mut site, &url);
    site.stop(1);
    restart_third_member(&mut site);
    site.serve(2, &start);
    site.wait_for("OK", &"quoratectl put $KEY second".into());
}

#[test]
fn members_that_crash_right_after_an_update_form_a_quorum() {
    let _turn = share_machine();
    let [_, start, _] = blocks(PAGE);
    let mut site = moved_site(&start);
    site.stop(2);
    update_third_member(&mut site, &free_url());
    site.kill_all();
    restart_third_member(&mut site);
    site.serve(1, &start);
    site.wait_for("OK", &"quoratectl put $KEY second".into());
}

#[test]
fn member_that_comes_late_does_not_undo_an_update() {
    let _turn = share_machine();
    let [_, start, list] = blocks(PAGE);
    let mut site = Site::start(3);
    site.expect_value("first");
    site.stop_all();
    let mut urls = urls_in("http", "127.0.2");
    site.set_urls(urls.clone());
    site.serve(2, &start);
    site.serve(3, &start);
    wait_until_recorded(&site, &[2, 3]);
    urls[2].1 = free_url();
    update_third_member(&mut site, &urls[2].1);
    restart_third_member(&mut site);

    site.serve(
        1,
        &"quorate $FLAGS --update-peer-urls --leader-priority 1".into(),
    );
    wait_until_recorded(&site, &[1]);
    site.expect_value("first");
    assert_listed(&site, &list, &urls);
}

#[test]
fn member_that_comes_late_does_not_dial_an_unlisted_member_that_is_new_to_it() {
    let _turn = share_machine();
    let [_, start, _] = blocks(PAGE);
    let mut site = Site::new(3, false);
    site.serve_all(&"quorate $FLAGS --strict-reconfig-check=false".into());
    site.stop(3);
    let left_behind = urls_in("http", "127.0.1");
    site.set("OLD_URL", &left_behind[0].1);
    let add = "quoratectl member add m4 --learner --peer-urls $OLD_URL";
    site.wait_for("added", &add.into());
    site.stop_all();

    let original = occupy(&left_behind[..1]);
    site.set_urls(urls_in("http", "127.0.2"));
    for members in [&[1, 2][..], &[3]] {
        for member in members {
            site.serve(*member, &start);
        }
        for member in members {
            wait_for("some members are not in", || site.log(*member));
        }
    }
    assert_only_asked(&original);
}

#[test]
fn copy_whose_list_has_an_old_address_only_asks_there() {
    let _turn = share_machine();
    let [_, start, _] = blocks(PAGE);
    let mut site = Site::start(3);
    site.expect_value("first");
    site.stop_all();
    let old = site.urls().to_vec();
    let original = occupy(&old);
    let new = urls_in("http", "127.0.2");
    site.set_urls(vec![new[0].clone(), new[1].clone(), old[2].clone()]);
    site.serve(1, &start);
    site.serve(2, &start);
    wait_until_recorded(&site, &[1, 2]);
    site.stop(1);
    site.stop(2);
    assert_only_asked(&original);
}

#[test]
fn member_keeps_its_address_while_the_others_move() {
    let _turn = share_machine();
    let [_, start, list] = blocks(PAGE);
    let mut site = Site::start(3);
    site.expect_value("first");
    site.stop_all();
    let mut urls = urls_in("http", "127.0.2");
    urls[2] = site.urls()[2].clone();
    site.set_urls(urls.clone());
    site.serve_all(&start);
    wait_until_recorded(&site, &[1, 2, 3]);
    assert_listed(&site, &list, &urls);
    site.expect_value("first");
}

#[test]
fn member_that_advertises_its_old_address_in_a_moved_cluster_does_not_start() {
    let _turn = share_machine();
    let mut site = Site::start(3);
    site.stop_all();
    let old_url = site.urls()[0].1.clone();
    site.set("OLD_URL", &old_url);
    site.set_urls(urls_in("http", "127.0.2"));
    let start =
        "timeout 30 quorate $FLAGS --update-peer-urls --initial-advertise-peer-urls $OLD_URL";
    let refusal = site.on(1).try_run(&start.into()).unwrap_err();
    assert!(refusal.to_string().contains("new address in both flags"));
}

#[test]
fn member_with_the_data_of_another_name_does_not_start() {
    let _turn = share_machine();
    let mut site = Site::start(3);
    site.stop_all();
    site.set_urls(urls_in("http", "127.0.2"));
    let start = "timeout 30 quorate $FLAGS --update-peer-urls --data-dir m2";
    let refusal = site.on(1).try_run(&start.into()).unwrap_err().to_string();
    assert!(refusal.contains(r#"belongs to \"m2\""#), "{refusal}");
}

#[test]
fn member_without_data_does_not_start() {
    let _turn = share_machine();
    let mut site = Site::start(1);
    site.stop_all();
    let empty = "quorate $FLAGS --update-peer-urls --data-dir empty";
    let refusal = site.on(1).try_run(&empty.into()).unwrap_err();
    assert!(refusal.to_string().contains("has no data to move"));
}

#[test]
fn flag_that_stays_set_reaches_a_new_member_that_has_restarted_without_data() {
    let _turn = share_machine();
    let mut site = Site::new(3, true);
    let start = "quorate $FLAGS".into();
    site.serve(1, &start).wait_ready().unwrap();
    let add = "quoratectl member add $NAME --peer-urls $PEER_URL".into();
    site.on(2).wait_for("added", &add);
    site.serve(2, &start).wait_ready().unwrap();
    let add_learner = "quoratectl member add $NAME --peer-urls $PEER_URL --learner".into();
    site.on(3).wait_for("added", &add_learner);
    // Without a leader, the new member gets a member list and no entry.
    site.stop(2);
    site.serve(1, &start);
    wait_for("starting local member", || site.log(1));
    site.serve(3, &start);
    wait_for("starting local member", || site.log(3));
    site.stop_all();
    let with_flag = "quorate $FLAGS --update-peer-urls".into();
    site.serve(1, &with_flag);
    site.serve(2, &with_flag);
    site.serve(3, &start).wait_ready().unwrap();
}
