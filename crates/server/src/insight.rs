//! Connects the statistics of the node with the API server.
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_insight::doctor::Waiting;
use quorate_insight::service::Backups;
use quorate_node::{Node, ask_waiting_member};
use quorate_proto::MemberId;
use quorate_rpc::bytes::Bytes;
use quorate_rpc::{ConsoleOptions, InsightLink, InsightOptions, MemberError};
use quorate_transport::Transport;

use crate::config::Config;

use crate::api_options::own_hosts;

/// Longest time for the response of another member.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the options of the API server's statistics and console. Takes the node's receiver of activity requests.
pub(crate) fn options(config: &Config, node: &mut Node) -> InsightOptions {
    InsightOptions {
        insight: node.insight().clone(),
        link: Arc::new(Link {
            transport: node.transport().clone(),
            list_backups: node.extras().backup_listing(),
        }),
        activity_calls: Arc::new(node.take_activity_calls().into()),
        keeps_statistics: config.extras.keeps_statistics,
        console: has_console(config).then(|| ConsoleOptions {
            name: config.name.clone(),
            hosts: own_hosts(config),
            allows_edits: config.insight.allows_edits,
            has_cert_auth: config.insight.has_cert_auth,
        }),
    }
}

fn has_console(config: &Config) -> bool {
    let has_console = config.insight.has_console;
    has_console.unwrap_or(config.enable_grpc_gateway)
}

/// Returns the address of the console, if the member serves it to browsers.
pub(crate) fn console_url(config: &Config) -> Option<String> {
    let urls = match &config.listen_client_http_urls[..] {
        [] => &config.advertise_client_urls,
        own => own,
    };
    let url = urls.iter().find(|url| !url.is_unix())?;
    has_console(config).then(|| format!("{url}/console/"))
}

struct Link<F> {
    transport: Transport,
    list_backups: F,
}

impl<F: Fn() -> Result<Option<Backups>, String> + Send + Sync> InsightLink for Link<F> {
    /// Sends a request about `topic` to another member. Fails at once if it is not connected, and with
    /// `MemberError::Foreign` if it does not support the request.
    fn ask_member(
        &self,
        id: MemberId,
        topic: &'static str,
        body: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, MemberError>>>> {
        let transport = self.transport.clone();
        Box::pin(async move {
            if transport.active_since(id).is_none() {
                let cause = transport.last_error(id);
                return Err(MemberError::Other(
                    cause.unwrap_or_else(|| "no connection yet".to_owned()),
                ));
            }
            match transport.exchange(id, topic, body, MEMBER_TIMEOUT).await {
                Ok(response) => Ok(response),
                // The member is etcd, or a release without this topic.
                Err(error) if error.is_unknown_topic() || !transport.is_quorate(id) => {
                    Err(MemberError::Foreign)
                }
                Err(error) => Err(MemberError::Other(error.to_string())),
            }
        })
    }

    fn ask_waiting_member(&self, id: MemberId) -> Pin<Box<dyn Future<Output = Option<Waiting>>>> {
        Box::pin(ask_waiting_member(
            self.transport.clone(),
            id,
            MEMBER_TIMEOUT,
        ))
    }

    fn list_backups(&self) -> Result<Option<Backups>, String> {
        (self.list_backups)()
    }
}
