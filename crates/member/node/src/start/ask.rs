//! The questions of a member that starts, and its own responses meanwhile.
use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_auth::RootKey;
use quorate_core::Thresholds;
use quorate_net::{Dialer, Listener, RuntimeThread, unix_time_ms};
use quorate_proto::{ClusterId, MemberId};
use quorate_tls::ClientTls;
use quorate_transport::{Newcomer, PeerClient, dial_timeout, serve_as_newcomer};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::{Answer, Inquiry, Voter};
use crate::config::Config;
use crate::extras::root_user::RootUser;
use crate::peers::guard::SALT_TOPIC;
use crate::peers::{HANDSHAKE_TOPIC, ask_member, encode_summary};

pub(super) const SHORT_TIMEOUT: Duration = Duration::from_millis(500);

/// The connections of a member that starts.
pub(crate) struct Asker<'a> {
    pub(crate) config: &'a Config,
    pub(crate) tls: &'a ClientTls,
    /// Number that this process shows at its peer URLs.
    pub(crate) token: u64,
    dialer: Dialer,
    newcomer: Arc<Newcomer>,
    /// Encoded lineage summary for the requests, from which the others learn why this member may exit.
    summary: Bytes,
    /// Thread that responds on the listeners, also while this one works on files.
    responder: Option<RuntimeThread>,
    runtime: Runtime,
}

impl<'a> Asker<'a> {
    /// Creates an asker with a random token and its own runtime. It does not listen yet.
    pub(super) fn new(config: &'a Config, tls: &'a ClientTls) -> io::Result<Self> {
        let token = RandomState::new().hash_one(unix_time_ms());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        Ok(Self {
            config,
            tls,
            token,
            dialer: Dialer::default(),
            newcomer: Arc::new(Newcomer::new(token)),
            summary: Bytes::new(),
            responder: None,
            runtime,
        })
    }

    /// Waits for a request to another member.
    pub(crate) fn block_on<T>(&self, request: impl Future<Output = T>) -> T {
        self.runtime.block_on(request)
    }

    /// Returns a client that gives up on a connection when a running member would.
    pub(crate) fn client(&self) -> PeerClient {
        PeerClient::new(
            self.dialer.clone(),
            dial_timeout(self.config.election_timeout()),
            self.config.links.local_address,
            Some(self.tls.clone()),
        )
    }

    /// Resolves the host names of these members, each given by its peer URLs, and waits for the results. Otherwise a
    /// slow resolver would make the requests time out, and all members would seem silent.
    pub(crate) fn prefetch_addresses<'m>(
        &self,
        members: impl IntoIterator<Item = &'m Vec<String>>,
    ) {
        let client = self.client();
        self.block_on(join_all(
            members
                .into_iter()
                .map(|urls| client.prefetch_addresses(urls)),
        ));
    }

    /// Returns the sender of requests in the name of a member, or of none with the id 0.
    pub(crate) fn sender(&self, id: MemberId, cluster_id: ClusterId) -> quorate_transport::Config {
        quorate_transport::Config {
            server_version: self.config.platform.version.server.to_owned(),
            ..quorate_transport::Config::new(id, cluster_id)
        }
    }

    /// Asks a voter to change the members, with a proof of the root password if this member has one and the voter needs it.
    pub(crate) async fn request_change(
        &self,
        voter: &Voter,
        topic: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, quorate_transport::Error> {
        let client = self.client();
        let sender = self.sender(MemberId(0), voter.cluster_id);
        let urls = &voter.peer_urls;
        let mut proof = None;
        if let Some(password) = RootUser::password(self.config) {
            let salt = client.exchange(urls, &sender, SALT_TOPIC, Bytes::new(), None, timeout);
            let settings = match salt.await {
                Err(error) if error.is_unknown_topic() => Bytes::new(),
                settings => settings?,
            };
            proof = RootKey::of_password(&password, &settings).map(|key| key.prove(topic, &body));
        }
        client
            .exchange(urls, &sender, topic, body, proof, timeout)
            .await
    }

    pub(super) fn is_listening(&self) -> bool {
        self.responder.is_some()
    }

    /// Starts a thread that responds to other members on the listeners, with the answers that `show` sets.
    pub(super) fn listen(&mut self, listeners: Vec<Listener>) -> io::Result<()> {
        let responder = RuntimeThread::start("starting".to_owned())?;
        for listener in listeners {
            let version = self.config.platform.version.server;
            let serving = serve_as_newcomer(listener, version, self.newcomer.clone());
            responder.handle().spawn(serving);
        }
        self.responder = Some(responder);
        Ok(())
    }

    /// Leaves further connections to the member, which responds once its directory is open.
    pub(super) fn stop_listening(&mut self) {
        self.responder = None;
    }

    /// Sets the responses, and the lineage summary in the requests.
    pub(super) fn show(&mut self, inquiry: &Inquiry) {
        let count = Thresholds::default().excerpt_branches;
        let request = inquiry.request(count);
        self.summary = request.as_ref().map(encode_summary).unwrap_or_default();
        let summary = inquiry.response(count).as_ref().map(encode_summary);
        let handshake_response = summary.map(|summary| (HANDSHAKE_TOPIC, summary));
        self.newcomer.show(inquiry.is_new, handshake_response);
    }

    /// Returns the peer URLs of each member that has called.
    pub(super) fn callers(&self) -> BTreeSet<Vec<String>> {
        self.newcomer.callers()
    }

    /// Asks all members in parallel for their member lists and lineage summaries, with `timeout` for each request to
    /// each URL. Each item of `members` has a member's peer URLs, and true if it is known only because it has called
    /// this one.
    ///
    /// Ends early after an answer that `is_enough`. The answers are ordered by their URLs.
    pub(super) fn ask(
        &self,
        members: impl Iterator<Item = (Vec<String>, bool)>,
        timeout: Duration,
        is_enough: impl Fn(&Answer) -> bool,
    ) -> Vec<Answer> {
        let client = self.client();
        let sender = self.sender(MemberId(0), ClusterId(0));
        let mut answers = self.block_on(async {
            let mut requests = JoinSet::new();
            let mut answers = Vec::new();
            for (urls, is_caller) in members {
                let client = client.clone();
                let sender = sender.clone();
                let own_summary = self.summary.clone();
                requests.spawn(async move {
                    let answer = ask_member(&client, sender, own_summary, urls, timeout).await;
                    Answer {
                        is_caller,
                        ..answer
                    }
                });
            }
            while let Some(joined) = requests.join_next().await {
                let Ok(answer) = joined else {
                    continue;
                };
                let ends_early = is_enough(&answer);
                answers.push(answer);
                if ends_early {
                    break;
                }
            }
            answers
        });
        answers.sort_by(|a, b| a.urls.cmp(&b.urls));
        answers
    }
}
