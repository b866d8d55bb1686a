//! Tests of the programs that take the place of the scripts in Bitnami's image.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::{ServerSetup, ctl, quoratectl};
use rustix::process::{Pid, Signal, kill_process};

use crate::assertions::assert_has;
use crate::launch::new_member;
use crate::machine::share_machine;

/// The variables of a container. Its setup only lends the ports and the directory.
struct Container {
    setup: ServerSetup,
    variables: Vec<(&'static str, String)>,
}

/// A running `run.sh`. Dropping it ends its server too.
struct Running(Child);

impl Container {
    fn cluster<const N: usize>(variable: &'static str, value: &str) -> [Self; N] {
        let setups = [(); N].map(|()| new_member(&[]));
        let named = setups.iter().enumerate();
        let initial =
            Vec::from_iter(named.map(|(n, s)| format!("m{n}=http://{}", s.peer_endpoint())));
        let mut names = (0..).map(|n| format!("m{n}"));
        setups.map(|setup| {
            let client = format!("http://{}", setup.endpoint());
            let peer = setup.peer_url();
            let variables = vec![
                (variable, value.to_owned()),
                ("ETCD_NAME", names.next().unwrap()),
                ("ETCD_DATA_DIR", setup.data_dir().display().to_string()),
                ("ETCD_LISTEN_CLIENT_URLS", client.clone()),
                ("ETCD_ADVERTISE_CLIENT_URLS", client),
                ("ETCD_LISTEN_PEER_URLS", peer.clone()),
                ("ETCD_INITIAL_ADVERTISE_PEER_URLS", peer),
                ("ETCD_INITIAL_CLUSTER", initial.join(",")),
                ("ETCD_ELECTION_TIMEOUT", "500".to_owned()),
                ("ETCD_BCRYPT_COST", "4".to_owned()),
            ];
            Self { setup, variables }
        })
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new(quoratectl());
        command
            .arg0("/opt/bitnami/scripts/etcd/entrypoint.sh")
            .arg(script);
        command.env_clear().envs(self.variables.clone());
        command
    }

    fn start(&self) -> Running {
        Running(
            self.command("run.sh")
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        )
    }

    fn run(&self, script: &str) -> String {
        output(&mut self.command(script))
    }
}

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    format!("{text}exit {}", output.status.code().unwrap())
}

impl Running {
    fn stop(&mut self) -> bool {
        if self.0.try_wait().unwrap().is_none() {
            kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        }
        self.0.wait().unwrap().success()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop();
    }
}

#[test]
fn member_without_a_password_does_not_start_under_any_name() {
    let [container] = Container::cluster("ALLOW_NONE_AUTHENTICATION", "no");
    for program in ["run.sh", "etcd"] {
        assert_has(&container.run(program), &["ETCD_ROOT_PASSWORD", "exit 1"]);
    }
    let mut command = container.command("run.sh");
    command.env("ALLOW_NONE_AUTHENTICATION", "yes");
    command.env("ETCD_ROOT_PASSWORD", OsStr::from_bytes(b"p\xe4ss"));
    assert_has(&output(&mut command), &["UTF-8", "exit 1"]);
    assert!(!container.setup.data_dir().join("member").exists());
}

#[test]
fn probe_waits_for_the_cluster_and_kills_nobody_in_an_outage() {
    let _turn = share_machine();
    let [mut first, second] = Container::cluster("ALLOW_NONE_AUTHENTICATION", "yes");
    let of_earlier_charts = ("ETCD_INITIAL_CLUSTER_STATE", "new".to_owned());
    first.variables.push(of_earlier_charts);
    let _first = first.start();
    assert_has(&first.run("healthcheck.sh"), &["is not ready", "exit 1"]);
    let mut running = second.start();
    wait_for("exit 0", || first.run("healthcheck.sh"));
    assert_eq!(second.run("prestop.sh"), "exit 0");
    assert!(running.stop());
    assert_has(&second.run("healthcheck.sh"), &["exit 1"]);
    assert_has(
        &ctl(&first.setup.endpoint(), "get k --command-timeout=1s"),
        &["exit 1"],
    );
    assert_eq!(first.run("healthcheck.sh"), "exit 0");
    first.variables.pop();
    assert_has(&first.run("healthcheck.sh"), &["exit 1"]);
}

#[test]
fn job_removes_the_members_beyond_the_new_size_and_they_stay_away() {
    let _turn = share_machine();
    let [first, mut second] = Container::cluster("ETCD_ROOT_PASSWORD", "secret");
    second.variables.push(("ETCD_ON_K8S", "yes".to_owned()));
    let _first = first.start();
    let mut removed = second.start();
    let members = || ctl(&first.setup.endpoint(), "--user=root:secret member list");
    wait_for(", m1,", members);
    assert_has(
        &ctl(&first.setup.endpoint(), "get k"),
        &["user name is empty"],
    );
    let job = |name: &str| {
        let staying = format!("{name}=http://{}", first.setup.endpoint());
        output(
            first
                .command("preupgrade.sh")
                .env("ETCD_INITIAL_CLUSTER", staying),
        )
    };
    assert_has(&job("other"), &["no member was removed", "exit 1"]);
    assert_has(&job("m0"), &["Removed member", "exit 0"]);
    assert_eq!(job("m0"), "exit 0");
    wait_for("refused", || second.run("healthcheck.sh"));
    assert!(!members().contains(", m1,") && removed.0.try_wait().unwrap().is_none());
    assert!(removed.stop());
}
