//! Tests of a shadow. Each runs with Quorate as its source, and one runs them all with each etcd.

mod following;
mod harmless;
mod promotion;
mod users;
mod versions;

use quorate_integration_tests::polling::{eventually, wait_for};
use quorate_integration_tests::{Binary, Failure, Server, ServerSetup, ctl};
use serde_json::Value;

use crate::assertions::assert_has;
use crate::launch::{new_member, quorate};

/// A source and its shadow.
struct Pair {
    source_server: Server,
    shadow_server: Server,
    source: ServerSetup,
    shadow: ServerSetup,
}

fn shadow_of(endpoint: &str) -> ServerSetup {
    new_member(&[
        &format!("--shadow-of={endpoint}"),
        "--shadow-compare-interval=500ms",
    ])
}

/// Runs a command that must succeed, and returns its output.
#[track_caller]
fn run(setup: &ServerSetup, line: &str) -> String {
    let text = ctl(&setup.endpoint(), line);
    text.strip_suffix("exit 0")
        .unwrap_or_else(|| panic!("{line}: {text}"))
        .to_owned()
}

/// Returns the JSON output of a command, or its text if it has none.
fn json(setup: &ServerSetup, line: &str) -> Value {
    let text = ctl(&setup.endpoint(), &format!("{line} -w json"));
    let first = text.lines().find_map(|line| line.parse().ok());
    first.unwrap_or(Value::String(text))
}

/// Waits until a range of restorable revisions ends at `revision`.
#[track_caller]
fn wait_archived(setup: &ServerSetup, url: &str, revision: i64) {
    wait_for(&format!("to {revision}, from"), || {
        ctl(&setup.endpoint(), &format!("backup status --url {url}"))
    });
}

impl Pair {
    /// Starts a source that has a compacted history, and its shadow with further arguments.
    fn start(binary: &Binary, args: &[&str]) -> Self {
        let source = ServerSetup::new(binary)
            .unwrap()
            .with_args(&["--bcrypt-cost=4"]);
        let source_server = source.start().unwrap();
        for line in ["put /old/a 1", "put /old/a 2", "put /old/b 3", "compact 3"] {
            run(&source, line);
        }
        let shadow = shadow_of(&source.endpoint()).with_args(args);
        Self {
            shadow_server: shadow.start().unwrap(),
            source_server,
            source,
            shadow,
        }
    }

    /// Starts a pair whose shadow has an archive, and waits for its first base. The archive has no revision before that.
    fn with_archive(binary: &Binary, url: &str) -> Self {
        let pair = Self::start(
            binary,
            &[&format!("--backup-url={url}"), "--backup-interval=200ms"],
        );
        wait_archived(&pair.shadow, url, pair.revision());
        pair
    }

    fn revision(&self) -> i64 {
        json(&self.source, "get x")["header"]["revision"]
            .as_i64()
            .unwrap()
    }

    /// Waits until the shadow has found equal hashes at the source's revision, and compares the keys. Returns its status.
    #[track_caller]
    fn wait_equal(&self) -> Value {
        let status = eventually("equal hashes", || {
            match json(&self.shadow, "shadow status") {
                status
                    if status["state"] == "following"
                        && status["compared_revision"] == self.revision() =>
                {
                    Ok(status)
                }
                status => Err(Failure::new(format!("{status}\n{}", self.shadow.log()))),
            }
        });
        let keys = |setup| json(setup, "get / --prefix")["kvs"].take();
        assert_eq!(keys(&self.shadow), keys(&self.source));
        status
    }

    #[track_caller]
    fn assert_refused(&self, line: &str, part: &str) {
        assert_has(&ctl(&self.shadow.endpoint(), line), &[part, "exit 1"]);
    }
}

/// Defines a test with Quorate for each function, and one that runs them all with each etcd.
macro_rules! with_each_source {
    ($($module:ident::$name:ident),*) => {
        $(#[test]
        fn $name() {
            $module::$name(&quorate());
        })*

        #[test]
        #[ignore = "needs a real etcd of each release"]
        fn all_that_holds_with_each_etcd() {
            for etcd in [Binary::etcd_3_5, Binary::etcd_3_6, Binary::etcd, Binary::etcd_3_8] {
                let etcd = etcd().unwrap();
                println!("{}", etcd.path().display());
                $($module::$name(&etcd);)*
            }
        }
    };
}

with_each_source!(
    following::shadow_has_revisions_and_leases_of_its_source_through_restarts,
    following::shadow_refuses_writes_and_stale_reads,
    following::shadow_behind_a_compaction_copies_again,
    following::snapshot_of_a_wiped_source_replaces_no_copy,
    following::shadow_of_a_restored_source_stops_and_keeps_its_data,
    following::shadow_of_a_shadow_outlasts_a_new_copy,
    following::restore_while_the_shadow_is_down_changes_neither_side,
    following::archive_of_a_shadow_undoes_a_compacted_deletion_in_its_source,
    harmless::shadow_replays_a_short_gap_and_copies_after_a_long_one,
    harmless::only_a_new_password_costs_a_snapshot,
    promotion::planned_promotion_continues_history_watches_and_leases,
    promotion::forced_promotion_raises_the_revision,
    promotion::rehearsal_with_the_flags_of_the_source_is_not_taken_for_its_history,
    promotion::shadow_above_its_quota_follows_and_says_that_it_cannot_be_promoted,
    promotion::lease_that_the_shadow_has_lengthened_does_not_hinder_a_promotion,
    users::shadow_logs_in_with_tls_and_gets_new_users,
    users::token_of_the_source_is_rejected_at_once_after_a_promotion,
    users::write_after_a_revocation_is_never_served_to_its_user,
    users::write_after_auth_enable_is_never_served_to_another_certificate,
    users::first_users_of_a_source_with_certificates_arrive,
    users::shadow_without_the_certificates_of_its_source_follows_and_serves_no_data,
    users::shadow_serves_no_data_while_it_lacks_the_login_of_its_source,
    users::promotion_succeeds_if_it_brings_the_first_users
);
