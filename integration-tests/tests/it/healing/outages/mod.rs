//! Stages each outage of the page on troubleshooting, and checks that the first line of `doctor` names its cause.

mod certificates;
mod stages;

use quorate_integration_tests::ctl;
use quorate_integration_tests::polling::wait_for;

use crate::assertions::assert_has;
use crate::machine::share_machine;

const PAGE: &str = include_str!("../../../../../docs/operate/troubleshooting.md");

/// The words that `doctor` must say about an outage.
struct Diagnosis {
    /// Part of its first line.
    cause: &'static str,
    /// Part of its advice.
    remedy: &'static str,
}

/// Words of the outage's row in the page, the function that stages it, and the parts of its [`Diagnosis`].
type Outage = (&'static str, fn(&Diagnosis), &'static str, &'static str);

#[rustfmt::skip]
const OUTAGES: &[Outage] = &[
    ("`no leader` from all members", stages::kill_two_voters, "has no leader. These voters do not respond: m1 (", "a majority of the members are running"),
    ("due to previous leader failure", stages::kill_the_leader, "): unreachable: ", "check that it is running"),
    ("files were deleted, moved or hidden", stages::delete_the_only_members_files, "its files were deleted", "snapshot save"),
    ("there is no connection available", stages::move_one_members_files, "its files were deleted", "m0"),
    ("its open files may have newer data", stages::force_a_cluster_while_others_lack_files, "its files were deleted", "snapshot save"),
    ("database space exceeded", stages::fill_the_database, "the database is full", "quoratectl du"),
    ("writes to that prefix are blocked", stages::fill_a_prefix, "\"/a/\" has 2 keys", "quoratectl du"),
    ("this member is a shadow", stages::start_a_shadow, "This is a read-only shadow of", ""),
    ("connection refused", stages::start_no_member, "No member is available", "check that the members are running"),
    ("too many requests", stages::overload_a_member, "overloaded", "top clients"),
    ("corrupt cluster", stages::let_all_members_diverge, "the members have diverged", "endpoint hashkv"),
    ("required revision has been compacted", stages::compact, "The cluster is serving requests.\n", "Nothing needs attention"),
    ("All keys are gone", stages::restart_on_empty_directories, "It is new and empty", ""),
    ("lookup HOST", stages::cut_off_the_name_server, "cannot be resolved", "/etc/resolv.conf"),
    ("Requests are slow", stages::slow_down_a_disk, "WAL fsyncs", "the disk is still slow"),
    ("Keys were deleted", stages::delete_all_keys, "A deletion of 3 keys began", "quoratectl events"),
    ("this member waits for its cluster", stages::join_no_cluster, "cannot join the cluster yet", ""),
    ("the backup fails", stages::break_the_archive, "backup", "--backup-url"),
    ("rejected connection", certificates::omit_tls, "The members expect TLS", "--cacert"),
    ("rejected connection", certificates::omit_client_certificate, "require a client certificate", "--cert"),
    ("rejected connection", certificates::trust_another_authority, "unknown authority.", "--cacert"),
    ("rejected connection", certificates::present_a_foreign_certificate, "client certificate", "--cert"),
    ("rejected connection", certificates::present_an_expired_certificate, "client certificate has expired", "--cert"),
    ("rejected connection", certificates::serve_an_expired_certificate, "member's certificate has expired", "renew"),
    ("rejected connection", certificates::serve_a_certificate_for_other_addresses, "for other addresses", "use an endpoint"),
    ("rejected connection", certificates::restart_after_the_peer_certificate_has_expired, "expired at", "renew"),
];

impl Diagnosis {
    /// Waits until `doctor` with these flags names the cause, and returns its report.
    fn expect(&self, endpoints: &str, flags: &str) -> String {
        self.expect_from(|| ctl(endpoints, &format!("doctor --command-timeout=2s {flags}")))
    }

    fn expect_from(&self, doctor: impl Fn() -> String) -> String {
        let mut report = String::new();
        wait_for(self.cause, || {
            report = doctor();
            report.split_inclusive('\n').take(1).collect()
        });
        assert_has(&report, &[self.remedy]);
        report
    }
}

#[test]
fn doctor_names_the_cause_of_each_outage_in_its_first_line() {
    let _turn = share_machine();
    for &(symptom, stage, cause, remedy) in OUTAGES {
        println!("{symptom}: {cause}");
        stage(&Diagnosis { cause, remedy });
    }
}

#[test]
fn each_error_of_a_client_in_the_page_is_staged() {
    let (_, section) = PAGE.split_once("## Clients get errors").unwrap();
    let (section, _) = section.split_once("\n## ").unwrap();
    for row in section
        .lines()
        .filter(|line| line.starts_with("| "))
        .skip(1)
    {
        let is_staged = OUTAGES.iter().any(|(symptom, ..)| row.contains(symptom));
        assert!(is_staged, "{row}");
    }
    assert_has(PAGE, &Vec::from_iter(OUTAGES.iter().map(|outage| outage.0)));
}
