//! Connects the statistics of the node with the API server, and writes the audit log.
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use quorate_insight::Insight;
use quorate_insight::audit::AuditLog;
use quorate_insight::service::Backups;
use quorate_log::RotatingFile;
use quorate_node::Node;
use quorate_proto::MemberId;
use quorate_rpc::bytes::Bytes;
use quorate_rpc::{ConsoleOptions, InsightLink, InsightOptions, MemberError};
use quorate_transport::Transport;

use crate::config::Config;

/// Longest time for the response of another member.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time for which a stop waits for the last lines of the audit log.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn options(config: &Config, node: &mut Node) -> InsightOptions {
    let advertised = config
        .advertise_client_urls
        .iter()
        .map(|url| url.host().to_owned());
    let has_console = config
        .insight()
        .has_console
        .unwrap_or(config.enable_grpc_gateway);
    InsightOptions {
        insight: node.insight().clone(),
        link: Arc::new(Link {
            transport: node.transport().clone(),
            list_backups: node.extras().backup_listing(),
        }),
        activity_calls: Arc::new(node.take_activity_calls().into()),
        keeps_statistics: config.extras().keeps_statistics,
        console: has_console.then(|| ConsoleOptions {
            name: config.name.clone(),
            hosts: advertised
                .chain(
                    config
                        .host_whitelist
                        .iter()
                        .filter(|host| *host != "*")
                        .cloned(),
                )
                .collect(),
            allows_edits: config.insight().allows_edits,
            has_cert_auth: config.insight().has_cert_auth,
        }),
    }
}

struct Link<F> {
    transport: Transport,
    list_backups: F,
}

impl<F: Fn() -> Result<Option<Backups>, String> + Send + Sync> InsightLink for Link<F> {
    fn ask_member(
        &self,
        id: MemberId,
        topic: &'static str,
        body: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, MemberError>>>> {
        let transport = self.transport.clone();
        Box::pin(async move {
            if transport.active_since(id).is_none() {
                return Err(MemberError::Other("it is not connected".to_owned()));
            }
            transport
                .exchange(id, topic, body, MEMBER_TIMEOUT)
                .await
                .map_err(
                    |error| match error.is_unknown_topic() || !transport.is_quorate(id) {
                        true => MemberError::Foreign,
                        false => MemberError::Other(error.to_string()),
                    },
                )
        })
    }

    fn list_backups(&self) -> Result<Option<Backups>, String> {
        (self.list_backups)()
    }
}

/// Opens the audit log, if there is one.
pub(crate) fn open_audit_log(config: &Config) -> Result<Option<RotatingFile>, String> {
    let opened = config.insight().audit.as_ref().map(|(path, _, rotation)| {
        let file = RotatingFile::open(path, rotation, &Default::default());
        file.map(RotatingFile::following_path)
            .map_err(|error| format!("cannot open --audit-log {}: {error}", path.display()))
    });
    opened.transpose()
}

/// The thread `audit`. Dropping this lets it write the last lines.
pub(crate) struct AuditWriter {
    insight: Arc<Insight>,
    ended: Receiver<()>,
}

impl AuditWriter {
    pub(crate) fn start(file: RotatingFile, insight: &Arc<Insight>) -> Result<Self, String> {
        let ((end, ended), shared) = (sync_channel(0), insight.clone());
        let write = move || {
            let _end = end;
            if let Some(log) = &shared.audit {
                write_lines(file, log, shared.unix_time_ms);
            }
        };
        let spawned = std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(write);
        spawned.map_err(|error| format!("cannot start the thread of the audit log: {error}"))?;
        Ok(Self {
            insight: insight.clone(),
            ended,
        })
    }
}

impl Drop for AuditWriter {
    fn drop(&mut self) {
        if let Some(log) = &self.insight.audit {
            log.close();
            let _ = self.ended.recv_timeout(CLOSE_TIMEOUT);
        }
    }
}

/// Writes the lines until the log is closed. Those that cannot be written are counted as dropped.
fn write_lines(mut file: impl std::io::Write, log: &AuditLog, unix_time_ms: fn() -> u64) {
    let (mut batch, mut reported, mut has_failed, mut is_open) = (Vec::new(), 0, false, true);
    while is_open {
        batch.clear();
        is_open = log.take(unix_time_ms, &mut batch);
        let (lines, dropped) = (batch.len(), log.dropped());
        if dropped > reported {
            batch.extend(AuditLog::dropped_line(unix_time_ms(), dropped - reported).bytes());
        }
        // A failed write may have left half a line.
        let separator: &[u8] = if has_failed { b"\n" } else { b"" };
        match file
            .write_all(separator)
            .and_then(|()| file.write_all(&batch))
        {
            Ok(()) => (reported, has_failed) = (dropped, false),
            Err(error) => {
                log.count_dropped(
                    batch[..lines].iter().filter(|byte| **byte == b'\n').count() as u64
                );
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::error!(%error, "cannot write the audit log; its lines are dropped and counted");
                }
            }
        }
    }
}
