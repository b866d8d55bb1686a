//! Joining a cluster. The test plays the other member.
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use quorate_integration_tests::http1::{Request, Response};
use quorate_integration_tests::polling::retry;
use quorate_integration_tests::{Failure, Outcome};

/// Advertised URL of the joining member. Nothing connects to it.
const OWN: &str = "http://127.0.0.1:1";
/// Longest time until the member has started, received its responses and exited.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Knowledge of the other member about the joining one.
#[derive(Clone, Copy)]
struct JoinerHistory {
    /// True if the joining member has run before.
    has_run: bool,
    /// True if the joining member was removed.
    is_removed: bool,
}

/// Responds to a request as a member of a cluster of two. Has no streams.
fn respond(stream: &TcpStream, other: &str, own: &str, joiner: JoinerHistory) -> io::Result<()> {
    let mut lines = BufReader::new(stream).lines();
    let request = lines.next().transpose()?.unwrap_or_default();
    while lines
        .next()
        .transpose()?
        .is_some_and(|line| !line.is_empty())
    {}
    let run = if joiner.has_run {
        r#","name":"b","clientURLs":["http://127.0.0.1:1"]"#
    } else {
        ""
    };
    let id = quorate_core::member_id(&[other.to_owned()], "etcd-cluster", None).0;
    let members = format!(
        r#"[{{"id":{id},"name":"a","peerURLs":["{other}"]}},{{"id":2,"peerURLs":["{own}"]{run}}}]"#
    );
    let (status, body) = match request.split(' ').nth(1).unwrap_or_default() {
        "/members" => ("200 OK", members.as_str()),
        "/version" => (
            "200 OK",
            r#"{"etcdserver":"3.7.1","etcdcluster":"3.7.0","storage":"3.7.0"}"#,
        ),
        path if path.starts_with("/raft/stream/") && joiner.is_removed => {
            ("410 Gone", "removed member")
        }
        _ => ("404 Not Found", ""),
    };
    let length = body.len();
    let mut stream = stream;
    write!(
        stream,
        "HTTP/1.1 {status}\r\nX-Etcd-Cluster-ID: 9\r\nX-Server-Version: 3.7.1\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

/// A joining member and its log.
struct JoiningMember {
    process: Child,
    log: Receiver<String>,
}

impl JoiningMember {
    /// Starts a member that joins and listens for peers at a URL, and plays the other member.
    fn start(own: &str, joiner: JoinerHistory) -> Self {
        Self::start_in("existing", own, joiner)
    }

    /// Starts a member as [`start`](Self::start) does, with an `--initial-cluster-state`.
    fn start_in(state: &str, own: &str, joiner: JoinerHistory) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let other = format!("http://{}", listener.local_addr().unwrap());
        let dir = tempfile::tempdir().unwrap();
        let listen = own.replace(OWN, "http://127.0.0.1:0");
        let mut process = Command::new(env!("CARGO_BIN_EXE_quorate"))
            .arg("--name=b")
            .arg(format!("--data-dir={}", dir.path().join("data").display()))
            .arg(format!("--initial-cluster=a={other},b={own}"))
            .arg(format!("--initial-advertise-peer-urls={own}"))
            .arg(format!("--initial-cluster-state={state}"))
            .arg(format!("--listen-peer-urls={listen}"))
            .arg("--listen-client-urls=http://127.0.0.1:0")
            .arg("--advertise-client-urls=http://127.0.0.1:1")
            .env_clear()
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let own = own.to_owned();
        thread::spawn(move || {
            for stream in listener.incoming() {
                // A client that gets no response sends its request again.
                let _ = stream.and_then(|stream| respond(&stream, &other, &own, joiner));
            }
        });
        let (end, log) = channel();
        let mut lines = process.stderr.take().unwrap();
        thread::spawn(move || {
            let mut text = String::new();
            lines.read_to_string(&mut text).unwrap();
            end.send(text).unwrap();
            drop(dir);
        });
        Self { process, log }
    }

    /// Kills the member.
    fn kill(mut self) -> ExitStatus {
        self.process.kill().unwrap();
        self.process.wait().unwrap()
    }

    /// Waits until the member exits. Returns its exit code and its log.
    fn wait_for_exit(mut self) -> (Option<i32>, String) {
        let text = self.log.recv_timeout(TIMEOUT);
        let _ = self.process.kill();
        let status = self.process.wait().unwrap();
        (status.code(), text.expect("the member ends"))
    }
}

/// The joining member has nothing to post to the others. It must open streams to learn that it was removed, or it would
/// run forever.
#[test]
fn member_removed_before_first_message_learns_of_it_and_exits() {
    let known = JoinerHistory {
        has_run: false,
        is_removed: true,
    };
    let (code, text) = JoiningMember::start(OWN, known).wait_for_exit();
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("permanently removed"), "{text}");
}

/// The member had acknowledged writes that it has lost with its data.
#[test]
fn member_that_lost_its_data_cannot_join_again() {
    let known = JoinerHistory {
        has_run: true,
        is_removed: false,
    };
    // With "new" it would create a second cluster, in which it has another id.
    for state in ["existing", "new"] {
        let (code, text) = JoiningMember::start_in(state, OWN, known).wait_for_exit();
        assert_eq!(code, Some(1), "{text}");
        let advice = "data was lost; remove this member and add it again";
        assert!(text.contains(advice), "{text}");
    }
}

/// Requests the member list of a member, which must return it.
fn members_at(address: &str) -> Outcome<Response> {
    let request = Request::new("GET /members").header("Connection", "close");
    match request.send(address)? {
        response if response.status == 200 => Ok(response),
        response => Err(Failure::new(format!("{response:?}"))),
    }
}

/// A member of etcd exits if the first member that it asks returns an empty list. An initial member without its data
/// would start its cluster anew.
#[test]
fn joining_member_serves_member_list_that_it_received() {
    let free = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = free.local_addr().unwrap().to_string();
    drop(free);
    let known = JoinerHistory {
        has_run: false,
        is_removed: false,
    };
    let joining = JoiningMember::start(&format!("http://{address}"), known);
    let response = retry(TIMEOUT, || members_at(&address)).unwrap();
    let _end = joining.kill();
    let cluster_id = ("X-Etcd-Cluster-Id".to_owned(), "9".to_owned());
    assert!(response.headers.contains(&cluster_id), "{response:?}");
    let body = response.body;
    assert!(
        body.contains(r#""name":"a""#) && body.contains(r#""id":2,"#),
        "{body}"
    );
}
