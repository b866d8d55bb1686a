//! The steps that an operator needs until a server that has reached its quota accepts writes again.
use std::time::{Duration, Instant};

use quorate_benches::{Outcome, Server, ServerOptions, Settings, requests};
use quorate_integration_tests::requests::{put_op, txn_request};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{AlarmRequest, AlarmResponse, TxnResponse};

use super::Case;
use super::client::{Client, PREFIX};

pub(crate) const CASE: Case = Case {
    name: "quota",
    rows: &["operator's steps after the quota was hit and keys were deleted"],
    run,
};

const QUOTA_BYTES: u64 = 64 << 20;
const QUOTA_MIN_BYTES: u64 = 16 << 20;
const VALUE_BYTES: usize = 1_024;
const TXN_PUTS: u64 = 100;
/// Number of transactions in a row that must succeed.
const PROOF_TXNS: u64 = 10;

fn run(settings: &Settings, mut options: ServerOptions, cells: &mut Vec<String>) -> Outcome<()> {
    options.quota_bytes = settings.scaled(QUOTA_BYTES).max(QUOTA_MIN_BYTES);
    let keys_max = 4 * options.quota_bytes / VALUE_BYTES as u64;
    let server = Server::start(options)?;
    let client = Client::connect(&server)?;
    let mut keys = 0;
    while try_puts(&client, keys)? {
        keys += TXN_PUTS;
        if keys > keys_max {
            return Err("the server accepts four times its quota".into());
        }
    }
    let revision = client.delete_share(keys, 90)?;

    let steps: [(&str, &dyn Fn() -> Outcome<()>); 4] = [
        ("compact", &|| compact(&client, revision)),
        ("disarm", &|| disarm(&client)),
        ("defragment", &|| client.defragment()),
        ("disarm", &|| disarm(&client)),
    ];
    let mut taken = Vec::new();
    while !accepts_writes(&server, &client, settings.period(5.0))? {
        let (name, step) = steps
            .get(taken.len())
            .ok_or("writes fail after all steps")?;
        step()?;
        taken.push(*name);
    }
    cells.push(match taken.len() {
        0 => "0".to_owned(),
        count => format!("{count}: {}", taken.join(", ")),
    });
    Ok(())
}

/// Puts keys in one transaction, and returns false if the server has no space for them.
fn try_puts(client: &Client<'_>, first_key: u64) -> Outcome<bool> {
    let put = |key| {
        put_op(
            requests::key(PREFIX, key),
            requests::value(key, VALUE_BYTES),
        )
    };
    let txn = txn_request((first_key..first_key + TXN_PUTS).map(put).collect());
    match client.call("KV/Txn", txn, drop::<TxnResponse>) {
        Err(error) if error.to_string().contains("database space exceeded") => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

/// Returns true if a write succeeds within `timeout`, and the following ones do too.
fn accepts_writes(server: &Server, client: &Client<'_>, timeout: Duration) -> Outcome<bool> {
    let begun = Instant::now();
    while !try_puts(client, 0)? {
        if begun.elapsed() > timeout {
            return Ok(false);
        }
        server.run_for(Duration::from_millis(50))?;
    }
    for txn in 1..PROOF_TXNS {
        if !try_puts(client, txn * TXN_PUTS)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Compacts, unless the server has already done it by itself.
fn compact(client: &Client<'_>, revision: i64) -> Outcome<()> {
    match client.compact(revision) {
        Err(error) if error.to_string().contains("has been compacted") => Ok(()),
        outcome => outcome,
    }
}

fn disarm(client: &Client<'_>) -> Outcome<()> {
    let mut alarms = Vec::new();
    let list = |response: AlarmResponse| alarms = response.alarms;
    client.call("Maintenance/Alarm", AlarmRequest::default(), list)?;
    for alarm in alarms {
        let request = AlarmRequest {
            action: AlarmAction::Deactivate.into(),
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        client.call("Maintenance/Alarm", request, drop::<AlarmResponse>)?;
    }
    Ok(())
}
