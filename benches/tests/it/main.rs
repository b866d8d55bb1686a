//! The load generator and the comparisons, with a real server.
use std::env;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::Command;
use std::time::Duration;

use quorate_benches::requests::{self, Requests};
use quorate_benches::{
    Connector, Load, Outcome, Pace, Report, Server, ServerOptions, call_once, machine, runtime,
};
use quorate_integration_tests::cluster::Volume;
use quorate_integration_tests::requests::{range_between, range_request};
use quorate_integration_tests::{Authority, Binary, Client, skip};
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest, RangeResponse};
use quorate_proto::prost::Message as _;

fn options() -> Outcome<ServerOptions> {
    ServerOptions::new(Binary::quorate()?.path(), &env::temp_dir())
}

fn run(server: &Server, requests: Requests, pace: Pace, count: u64) -> Outcome<Report> {
    let load = Load {
        count,
        timeout: Duration::from_secs(60),
        ..Load::new(requests, pace, 3)
    };
    load.start(&server.endpoint()).finish()
}

#[test]
fn closed_loop_writes_and_reads_more_than_the_windows() -> Outcome<()> {
    let server = Server::start(options()?)?;
    let (fill, count) = Requests::fill("f/", 0..500, 10_240, None);
    assert_eq!(
        run(&server, fill, Pace::Clients(8), count)?.acknowledged,
        count
    );
    let all = range_between("f/", "f0");
    let lists = run(
        &server,
        Requests::repeat("KV/Range", &all),
        Pace::Clients(1),
        2,
    )?;
    assert_eq!(lists.acknowledged, 2);

    server.terminate()?;
    server.start_again()?;
    let stored: RangeResponse = runtime()?.block_on(async {
        let client = Client::connect(&server.endpoint()).await?;
        Outcome::Ok(client.call("KV/Range", all).await?)
    })?;
    assert_eq!(stored.count, 500);
    assert_eq!(stored.kvs[499].value, requests::value(499, 10_240));
    Ok(())
}

#[test]
#[cfg_attr(not(feature = "optimized"), ignore = "needs the profile ci")]
fn overloaded_server_responds_to_every_put_and_stores_only_the_acknowledged() -> Outcome<()> {
    const PUTS: u64 = 300_000;
    /// Exit code with which a test asks `cargo xtask` to run it alone.
    const EXIT_EXCLUSIVE: i32 = 75;
    // The load generator outruns the server only if it has a processor to itself.
    if env::var_os("QUORATE_SHARED_MACHINE").is_some() {
        std::process::exit(EXIT_EXCLUSIVE);
    }
    let server = Server::start(ServerOptions {
        processor: Some(machine::first_and_last_processor()?.1),
        ..options()?
    })?;
    let puts = Requests::new("KV/Put", |number| PutRequest {
        key: requests::key("o/", number).into(),
        ..PutRequest::default()
    });
    let report = run(&server, puts, Pace::Rate(2 * PUTS), PUTS)?;
    assert!(report.acknowledged > 0 && report.refused > 0);
    assert_eq!(report.acknowledged + report.refused, PUTS);
    let count = RangeRequest {
        count_only: true,
        ..range_between("o/", "o0")
    };
    let stored: RangeResponse = runtime()?.block_on(async {
        let client = Client::connect(&server.endpoint()).await?;
        Outcome::Ok(client.call("KV/Range", count).await?)
    })?;
    assert_eq!(stored.count.cast_unsigned(), report.acknowledged);
    Ok(())
}

#[test]
fn open_loop_counts_errors_as_refused() -> Outcome<()> {
    let server = Server::start(options()?)?;
    // A range without a key is invalid.
    let ranges = Requests::new("KV/Range", |number| {
        range_request(if number % 4 == 0 { "" } else { "key" })
    });
    let report = run(&server, ranges, Pace::Rate(10_000), 200)?;
    let counts = (
        report.offered,
        report.sent,
        report.acknowledged,
        report.refused,
    );
    assert_eq!(counts, (200, 200, 150, 50));
    Ok(())
}

#[test]
fn calls_without_a_response_are_late_whether_sent_or_not() -> Outcome<()> {
    let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
    let load = Load {
        count: 10,
        timeout: Duration::from_millis(50),
        ..Load::new(Requests::puts("p/", 10, 10_240), Pace::Clients(10), 1)
    };
    let report = load.start(&silent.local_addr()?.to_string()).finish()?;
    assert_eq!((report.late, report.acknowledged), (10, 0));
    assert!(report.sent < 10);
    Ok(())
}

#[test]
fn server_accepts_the_connector_with_tls() -> Outcome<()> {
    let dir = tempfile::tempdir()?;
    let files = Authority::create(dir.path())?.issue("member")?;
    let server = Server::start(ServerOptions {
        tls: Some(files),
        ..options()?
    })?;
    let connector = Connector::new(&server.endpoint(), server.tls(), "h2")?;
    let succeeds = |key: &'static str| {
        let request = range_request(key);
        runtime()?.block_on(async {
            let mut transport = connector.connect().await?;
            let outcome = call_once(&mut *transport, "KV/Range", &request.encode_to_vec()).await;
            Outcome::Ok(outcome.is_ok())
        })
    };
    assert_eq!((succeeds("key")?, succeeds("")?), (true, false));
    Ok(())
}

#[test]
fn server_that_leaves_too_little_is_killed() -> Outcome<()> {
    let mut memory = options()?;
    let mut disk = options()?;
    memory.reserve.memory_bytes = u64::MAX;
    disk.reserve.disk_bytes = u64::MAX;
    for (options, reason) in [
        (memory, "too little memory"),
        (disk, "too little disk space"),
    ] {
        let outcome =
            Server::start(options).and_then(|server| server.run_for(Duration::from_secs(60)));
        let error = outcome.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    Ok(())
}

#[test]
fn table_has_the_figures_of_one_server_and_the_failure_of_the_other() -> Outcome<()> {
    let data = tempfile::tempdir()?;
    let output = Command::new(env!("CARGO_BIN_EXE_compare"))
        .arg("scale")
        .args([
            "--only",
            "lists",
            "--scale",
            "0.001",
            "--etcd",
            "/bin/false",
            "--quorate",
        ])
        .arg(Binary::quorate()?.path())
        .arg("--data")
        .arg(data.path())
        .output()?;
    let table = String::from_utf8(output.stdout)?;
    let row = table.lines().next_back().unwrap_or_default();
    let cells: Vec<&str> = row.split(" | ").collect();
    assert_eq!(cells.len(), 3, "{table}");
    assert!(cells[1].contains(" of 8 refused"), "{table}");
    assert!(
        cells[2].contains("the server ended with exit status: 1"),
        "{table}"
    );
    assert_eq!(data.path().read_dir()?.count(), 0);
    Ok(())
}

#[test]
fn control_plane_gets_its_events_and_no_call_fails() -> Outcome<()> {
    let output = Command::new(env!("CARGO_BIN_EXE_compare"))
        .arg("kubernetes")
        .args(
            "--server quorate --only small --scale 0.1 --seconds 2 --rounds 1 --quorate".split(' '),
        )
        .arg(Binary::quorate()?.path())
        .output()?;
    let table = String::from_utf8(output.stdout)?;
    assert!(table.contains("| p99 of events ms |"), "{table}");
    assert!(table.contains("| p99 of gets ms |"), "{table}");
    assert!(table.contains("| Failed calls | 0 |"), "{table}");
    Ok(())
}

#[test]
fn all_operations_on_a_large_database_complete() -> Outcome<()> {
    let output = Command::new(env!("CARGO_BIN_EXE_compare"))
        .args("size --server quorate --only 20 --scale 0.001 --quorate".split(' '))
        .arg(Binary::quorate()?.path())
        .output()?;
    assert!(output.status.success(), "{output:?}");
    let table = String::from_utf8(output.stdout)?;
    assert!(table.contains("| new member |"), "{table}");
    Ok(())
}

#[test]
fn all_workloads_on_aged_data_complete() -> Outcome<()> {
    let output = Command::new(env!("CARGO_BIN_EXE_compare"))
        .args("aged --server quorate --scale 0.01 --quorate".split(' '))
        .arg(Binary::quorate()?.path())
        .output()?;
    assert!(output.status.success(), "{output:?}");
    let table = String::from_utf8(output.stdout)?;
    assert!(
        table.contains("| defragment |") && table.contains("| p99 meanwhile ms |"),
        "{table}"
    );
    Ok(())
}

#[test]
fn churn_keeps_the_file_level_and_a_reboot_reads_it_in_order() -> Outcome<()> {
    let output = Command::new(env!("CARGO_BIN_EXE_compare"))
        .args(
            "endurance --server quorate --only kubernetes --scale 0.08 --compactions 36 --quorate"
                .split(' '),
        )
        .arg(Binary::quorate()?.path())
        .output()?;
    assert!(output.status.success(), "{output:?}");
    let table = String::from_utf8(output.stdout)?;
    let last = |name: &str| -> Option<f64> {
        let row = table.lines().find(|line| line.contains(name))?;
        row.split(' ').flat_map(str::parse).next_back()
    };
    let (file, reported) = last("File at the end")
        .zip(last("Reported size"))
        .ok_or("no sizes")?;
    assert!(file < 1.5 * reported, "{table}");
    match Volume::missing_requirement() {
        Some(reason) => skip(&format!("the reboot: {reason}"))?,
        // The file has 64 chunks in each MiB.
        None => assert!(
            last("Device reads").is_some_and(|reads| reads < 24.0 * file),
            "{table}"
        ),
    }
    Ok(())
}

/// The server stands in for etcd, and its twin refuses large requests.
#[test]
fn twin_run_finds_a_refused_workload_and_shrinks_its_scenario() -> Outcome<()> {
    let server = Binary::quorate()?;
    let dir = tempfile::tempdir()?;
    let worse = dir.path().join("quorate");
    fs::write(
        &worse,
        format!(
            "#!/bin/sh\nexec {:?} \"$@\" --max-request-bytes=900000\n",
            server.path()
        ),
    )?;
    fs::set_permissions(&worse, Permissions::from_mode(0o755))?;
    symlink(server.quoratectl()?.path(), dir.path().join("quoratectl"))?;
    let output = Command::new(env!("CARGO_BIN_EXE_compare"))
        .args("twin --seed 629 --steps 2,3 --scale 0.002".split(' '))
        .args(["--only", "puts of 1 MB"])
        .args([
            "--etcd".as_ref(),
            server.path(),
            "--quorate".as_ref(),
            &worse,
            "--logs".as_ref(),
            dir.path(),
        ])
        .output()?;
    let report = String::from_utf8(output.stdout)?;
    assert!(
        report.contains("FOUND step 3: only Quorate fails"),
        "{report}"
    );
    assert!(report.contains("--seed 629 --steps 0,3\n"), "{report}");
    assert!(!output.status.success());
    Ok(())
}
