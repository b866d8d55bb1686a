//! Changes of the members through the client API, for a cluster whose peer ports do not offer them.
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::select_ok;
use prost::Message;
use quorate_client::{Client, Credentials, RetryPolicy, Security, Settings};
use quorate_proto::{ClusterId, MemberId, etcdserverpb as pb};
use tokio::time::Instant;

use crate::config::Config;

pub(crate) const ROOT: &str = "root";

/// Longest time for a login, and for the calls after it.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The login of a member as a client of its cluster: the root password, and the certificates of its own client port.
#[derive(Clone)]
pub(crate) struct ClientApi {
    /// The ways to verify a server. One of them must succeed.
    verifications: Vec<Security>,
    credentials: Option<Credentials>,
}

impl ClientApi {
    pub(crate) fn new(config: &Config, root_password: Option<String>) -> Self {
        let tls = &config.client_tls.options;
        let mut security = Security::default();
        security.cert.clone_from(&tls.cert_file);
        security.key.clone_from(&tls.key_file);
        // Without a password, the calls reveal nothing.
        security.insecure_skip_tls_verify = tls.cert_file.is_some() && root_password.is_none();
        // `None` stands for the system's CAs.
        let authorities = BTreeSet::from([
            None,
            tls.trusted_ca_file.clone(),
            config.peer_tls.options.trusted_ca_file.clone(),
            tls.cert_file.clone(),
        ]);
        let trusting = |cacert| {
            let mut security = security.clone();
            security.cacert = cacert;
            security
        };
        let verifications = authorities.into_iter().map(trusting).collect();
        let credentials = root_password.map(|password| Credentials::Password {
            name: ROOT.to_owned(),
            password,
        });
        Self {
            verifications,
            credentials,
        }
    }

    /// Has one of the `members` add a learner. Blocks the thread, which must not run a tokio runtime.
    pub(crate) fn add_learner(
        &self,
        cluster_id: ClusterId,
        members: &[pb::Member],
        peer_urls: Vec<String>,
    ) -> Result<(), String> {
        let urls = peer_urls.join(",");
        let request = pb::MemberAddRequest {
            peer_ur_ls: peer_urls,
            is_learner: true,
        };
        let added = self.call(cluster_id, members, "Cluster/MemberAdd", request);
        added.map_err(|error| {
            format!("{error}; to add this member yourself, run `quoratectl member add NAME --learner --peer-urls {urls}`")
        })
    }

    /// Has one of the `members` promote a learner. Blocks the thread, which must not run a tokio runtime.
    pub(crate) fn promote(
        &self,
        cluster_id: ClusterId,
        members: &[pb::Member],
        id: MemberId,
    ) -> Result<(), String> {
        let request = pb::MemberPromoteRequest { id: id.0 };
        self.call(cluster_id, members, "Cluster/MemberPromote", request)
    }

    /// Makes one call to a voter among `members`, after checking that it belongs to the cluster `cluster_id`. Blocks
    /// until the call ends, and discards the response.
    fn call(
        &self,
        cluster_id: ClusterId,
        members: &[pb::Member],
        method: &str,
        request: impl Message + Clone + 'static,
    ) -> Result<(), String> {
        let voters = members.iter().filter(|member| !member.is_learner);
        let mut settings = Settings::default();
        settings.endpoints = Vec::from_iter(voters.filter_map(|m| m.client_ur_ls.first().cloned()));
        settings.dial_timeout = TIMEOUT;
        settings.credentials.clone_from(&self.credentials);
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().map_err(text)?;
        let result = runtime.block_on(async {
            let connect = |security| Box::pin(connect(settings.clone(), security));
            let (client, _) = select_ok(self.verifications.iter().map(connect)).await?;
            let deadline = Some(Instant::now() + TIMEOUT);
            let list_request = pb::MemberListRequest { linearizable: true };
            let listing = client.call(
                "Cluster/MemberList",
                &list_request,
                deadline,
                RetryPolicy::Repeatable,
            );
            let list: pb::MemberListResponse = listing.await.map_err(text)?;
            // A client URL such as 127.0.0.1 may lead anywhere.
            if list.header.map(|header| header.cluster_id) != Some(cluster_id.0) {
                return Err("the members' client URLs lead to another cluster".to_owned());
            }
            let changed = client.call(method, &request, deadline, RetryPolicy::NonRepeatable);
            changed.await.map_err(text)
        });
        // Resolving a host name may take long, and nothing waits for the result.
        runtime.shutdown_background();
        result
    }
}

/// Connects to a server that passes one verification, and logs in.
async fn connect(mut settings: Settings, security: &Security) -> Result<Client, String> {
    settings.tls = security.load().map_err(text)?;
    let client = Client::new(settings).await.map_err(text)?;
    let connected = client.endpoint(Some(Instant::now() + TIMEOUT)).await;
    connected.map_err(text)?;
    Ok(client)
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
