//! Healthy clusters whose members differ in names or flags. No safety check may stop them.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, thread};

use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::{Binary, Failure, Server, ServerSetup, free_port, try_ctl};
use tempfile::TempDir;

use crate::launch::{quorate, start_all, with_args};
use crate::machine::share_machine;

/// Time in which the leader compares the digests several times, and acts on a difference.
const COMPARISONS_TIME: Duration = Duration::from_secs(5);

/// Three members, whose programs can be replaced.
pub(crate) struct Members {
    pub(crate) servers: Vec<Server>,
    pub(crate) setups: Vec<ServerSetup>,
    /// Links to the program of each member.
    links: TempDir,
}

/// Difference between the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Difference {
    None,
    /// Each member has its own names for the others, as after a discovery by DNS.
    Names,
    /// The last member has a lower `--max-learners`.
    MaxLearners,
    /// Each member has its own [`LOCAL_FLAGS`].
    LocalFlags,
}

/// Flags of each member that concern leases and writes. The election timeouts give a shortest lease of 2, 3 and 5 seconds.
const LOCAL_FLAGS: [&str; 3] = [
    "--heartbeat-interval=50 --election-timeout=1000 --quota-backend-bytes=16000000",
    "--heartbeat-interval=100 --election-timeout=2000 --feature-gates=LeaseCheckpoint=true",
    "--heartbeat-interval=150 --election-timeout=3000 --quota-backend-bytes=64000000 \
     --feature-gates=LeaseCheckpoint=true,LeaseCheckpointPersist=true",
];

impl Members {
    pub(crate) fn start(programs: [&Binary; 3], difference: Difference) -> Self {
        let links = tempfile::tempdir().unwrap();
        let setups = [0, 1, 2].map(|n| ServerSetup::new(&link(&links, n, programs[n])).unwrap());
        let urls = setups.each_ref().map(ServerSetup::peer_url);
        let with_flags = |(own, setup): (usize, _)| {
            let member = |n| match difference == Difference::Names && n != own {
                true => format!("{n}-of-{own}={}", urls[n]),
                false => format!("m{n}={}", urls[n]),
            };
            let max_learners = 1 + usize::from(difference == Difference::MaxLearners && own < 2);
            let mut args = vec![
                format!("--name=m{own}"),
                format!("--initial-cluster={}", [0, 1, 2].map(member).join(",")),
                format!("--max-learners={max_learners}"),
            ];
            if difference == Difference::LocalFlags {
                args.extend(LOCAL_FLAGS[own].split(' ').map(str::to_owned));
            }
            with_args(setup, &args)
        };
        let setups: Vec<_> = setups.into_iter().enumerate().map(with_flags).collect();
        Self {
            servers: start_all(&setups),
            setups,
            links,
        }
    }

    /// Runs `quoratectl` against member `n` until it succeeds, and returns its output.
    pub(crate) fn ctl(&self, n: usize, line: &str) -> String {
        eventually(line, || {
            try_ctl(&self.setups[n].endpoint(), None, line).map_err(Failure::new)
        })
    }

    /// Adds two learners that never start.
    pub(crate) fn add_learners(&self) {
        for name in ["a", "b"] {
            let url = format!("http://127.0.0.1:{}", free_port());
            self.ctl(0, &format!("member add {name} --learner --peer-urls {url}"));
        }
    }

    /// Makes member `n` the leader.
    fn move_leader(&self, n: usize) {
        let list = self.ctl(n, "member list");
        let line = list.lines().find(|line| line.contains(&format!(", m{n},")));
        let (id, _) = line.unwrap().split_once(',').unwrap();
        let all: Vec<_> = self.setups.iter().map(ServerSetup::endpoint).collect();
        eventually("a change of the leader", || {
            try_ctl(&all.join(","), None, &format!("move-leader {id}")).map_err(Failure::new)
        });
    }

    /// Grants a lease through member `n`, and puts a key with it. Both are repeated if the lease has expired in between.
    fn put_with_lease(&self, n: usize, key: &str, ttl_s: u32) {
        eventually(key, || {
            let granted = self.ctl(n, &format!("lease grant {ttl_s}"));
            let id = granted.split(' ').nth(1).unwrap();
            let put = format!("put {key} v --lease {id}");
            try_ctl(&self.setups[n].endpoint(), None, &put).map_err(Failure::new)
        });
    }

    /// Stops member `n`, and starts it with another program.
    pub(crate) fn restart(&mut self, n: usize, program: &Binary) {
        self.servers[n].terminate().unwrap();
        link(&self.links, n, program);
        self.servers[n] = self.setups[n].start().unwrap();
    }

    /// Stops all members, and then starts them with another program.
    pub(crate) fn restart_all(&mut self, program: &Binary) {
        for (n, server) in self.servers.iter_mut().enumerate() {
            server.terminate().unwrap();
            link(&self.links, n, program);
        }
        self.servers = start_all(&self.setups);
    }

    /// Checks that all members run and take writes, also after several comparisons.
    pub(crate) fn assert_healthy(&mut self) {
        thread::sleep(COMPARISONS_TIME);
        for n in 0..self.servers.len() {
            assert_eq!(
                self.servers[n].poll().unwrap(),
                None,
                "{}",
                self.setups[n].log()
            );
            assert_eq!(self.ctl(n, "alarm list"), "");
            self.ctl(n, "put healthy yes");
        }
    }

    /// Returns the number of times that the members have logged a text.
    pub(crate) fn count_logged(&self, text: &str) -> usize {
        self.setups
            .iter()
            .map(|setup| setup.log().matches(text).count())
            .sum()
    }
}

/// Points the link of member `n` to a program, and returns the link.
fn link(links: &TempDir, n: usize, program: &Binary) -> Binary {
    let path: PathBuf = links.path().join(n.to_string());
    let _ = fs::remove_file(&path);
    symlink(fs::canonicalize(program.path()).unwrap(), &path).unwrap();
    Binary::at(&path).unwrap()
}

#[test]
fn initial_members_may_call_each_other_by_different_names() {
    let _machine_share = share_machine();
    let mut members = Members::start([&quorate(); 3], Difference::Names);
    members.assert_healthy();
    assert_eq!(
        members.count_logged("compared states"),
        0,
        "the digests are equal"
    );
}

#[test]
fn members_with_different_limits_of_learners_have_one_list() {
    let _machine_share = share_machine();
    let mut members = Members::start([&quorate(); 3], Difference::MaxLearners);
    members.add_learners();
    members.assert_healthy();
    let list = members.ctl(0, "member list");
    assert_eq!(list.lines().count(), 5);
    assert_eq!(members.ctl(2, "member list"), list);
    assert_eq!(
        members.count_logged("compared states"),
        0,
        "the digests are equal"
    );
}

#[test]
fn members_with_different_timeouts_checkpoints_and_quotas_have_one_state() {
    let _machine_share = share_machine();
    let mut members = Members::start([&quorate(); 3], Difference::LocalFlags);
    for leader in [2, 1, 0] {
        for n in 0..3 {
            members.put_with_lease(n, &format!("short/{leader}/{n}"), 1);
            members.put_with_lease(n, &format!("long/{leader}/{n}"), 3600);
        }
        members.move_leader(leader);
    }
    members.assert_healthy();
    for n in 0..3 {
        let keys = |prefix| members.ctl(n, &format!("get {prefix} --prefix --keys-only"));
        eventually("the end of the short leases", || match keys("short/") {
            left if left.is_empty() => Ok(()),
            left => Err(Failure::new(left)),
        });
        assert_eq!(keys("long/").split_whitespace().count(), 9);
    }
    assert_eq!(
        members.count_logged("compared states"),
        0,
        "the digests are equal"
    );
}

/// etcd checks its limit only when it applies the change, whichever kind of member has proposed it.
#[test]
#[ignore = "needs a real etcd"]
fn members_of_etcd_refuse_the_same_learners() {
    let _machine_share = share_machine();
    let etcd = Binary::etcd().unwrap();
    let quorate = quorate();
    let mut members = Members::start([&quorate, &etcd, &quorate], Difference::None);
    let add = |name| {
        format!(
            "member add {name} --learner --peer-urls http://127.0.0.1:{}",
            free_port()
        )
    };
    members.ctl(0, &add("first"));
    for setup in &members.setups {
        eventually("a refusal", || {
            match try_ctl(&setup.endpoint(), None, &add("second")) {
                Err(error) if error.contains("too many learner") => Ok(()),
                other => Err(Failure::new(format!("{other:?}"))),
            }
        });
    }
    members.assert_healthy();
    let lists = [0, 1, 2].map(|n| members.ctl(n, "member list"));
    assert!(
        lists
            .iter()
            .all(|list| list.lines().count() == 4 && *list == lists[0]),
        "{lists:?}"
    );
}
