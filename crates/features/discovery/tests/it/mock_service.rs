//! A discovery service with `Range`, `Put`, `Watch` and `Authenticate`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, Request, Response};
use prost::Message;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    AuthenticateRequest, AuthenticateResponse, PutRequest, RangeRequest, RangeResponse,
    ResponseHeader, WatchRequest, WatchResponse,
};
use quorate_proto::mvccpb::{Event, KeyValue};
use tokio::net::TcpListener;

/// Keys of the service, and the script of a test.
#[derive(Default)]
pub(crate) struct State {
    /// The revision of a key is its position, from 1 on.
    pub(crate) keys: Vec<(String, String)>,
    /// Keys that others write just before the first put.
    pub(crate) before_put: Vec<(String, String)>,
    /// Keys that others write once a watch has begun.
    pub(crate) during_watch: Vec<(String, String)>,
    /// Methods that fail once, in this order.
    pub(crate) failures: VecDeque<&'static str>,
    /// True if only the user `u` with the password `p` has access.
    pub(crate) has_auth: bool,
}

impl State {
    fn range(&self, key: &[u8], end: &[u8]) -> Vec<KeyValue> {
        let all = self
            .keys
            .iter()
            .zip(1..)
            .map(|((key, value), create_revision)| KeyValue {
                key: key.clone().into(),
                value: value.clone().into(),
                create_revision,
                ..KeyValue::default()
            });
        all.filter(|kv| kv.key == key || (key..end).contains(&&kv.key[..]))
            .collect()
    }

    fn respond(
        &mut self,
        method: &str,
        has_token: bool,
        request: Bytes,
    ) -> Result<Vec<u8>, &'static str> {
        if method == "Watch" {
            self.keys.append(&mut self.during_watch);
        }
        if self.failures.pop_front_if(|next| *next == method).is_some() {
            return Err("failure");
        }
        match method {
            "Authenticate" => match AuthenticateRequest::decode(request).unwrap() {
                login if login.name == "u" && login.password == "p" => Ok(AuthenticateResponse {
                    header: None,
                    token: "t".into(),
                }
                .encode_to_vec()),
                _ => Err("etcdserver: authentication failed, invalid user ID or password"),
            },
            _ if self.has_auth && !has_token => Err("etcdserver: permission denied"),
            "Range" => {
                let request = RangeRequest::decode(request).unwrap();
                let mut kvs = self.range(&request.key, &request.range_end);
                kvs.sort_by(|a, b| a.key.cmp(&b.key));
                let header = Some(ResponseHeader {
                    revision: self.keys.len().try_into().unwrap(),
                    ..ResponseHeader::default()
                });
                Ok(RangeResponse {
                    header,
                    kvs,
                    ..RangeResponse::default()
                }
                .encode_to_vec())
            }
            "Put" => {
                let request = PutRequest::decode(request).unwrap();
                let text = |bytes: Bytes| String::from_utf8(bytes.into()).unwrap();
                let pair = (text(request.key), text(request.value));
                self.keys.append(&mut self.before_put);
                if !self.keys.contains(&pair) {
                    self.keys.push(pair);
                }
                Ok(Vec::new())
            }
            _ => {
                let Some(RequestUnion::CreateRequest(create)) =
                    WatchRequest::decode(request).unwrap().request_union
                else {
                    return Err("unexpected request");
                };
                let kvs = self.range(&create.key, &create.range_end).into_iter();
                let events = kvs
                    .filter(|kv| kv.create_revision >= create.start_revision)
                    .map(|kv| Event {
                        kv: Some(kv),
                        ..Event::default()
                    });
                Ok(WatchResponse {
                    events: events.collect(),
                    ..WatchResponse::default()
                }
                .encode_to_vec())
            }
        }
    }
}

/// Serves until the runtime ends. Returns the endpoint.
pub(crate) async fn start(state: Arc<Mutex<State>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let state = state.clone();
            tokio::spawn(async move {
                let mut connection = h2::server::handshake(socket).await.unwrap();
                while let Some(Ok((request, respond))) = connection.accept().await {
                    tokio::spawn(serve(state.clone(), request, respond));
                }
            });
        }
    });
    address.to_string()
}

async fn serve(
    state: Arc<Mutex<State>>,
    mut request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
) -> Option<()> {
    let frame = request.body_mut().data().await?.ok()?;
    let method = request.uri().path().rsplit('/').next()?;
    let result = state.lock().unwrap().respond(
        method,
        request.headers().contains_key("token"),
        frame.slice(5..),
    );
    let mut body = respond.send_response(Response::new(()), false).ok()?;
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", if result.is_ok() { 0 } else { 9 }.into());
    match result {
        Ok(message) => {
            let len = u32::try_from(message.len()).unwrap().to_be_bytes();
            body.send_data([&[0], &len[..], &message].concat().into(), false)
                .ok()?;
        }
        Err(text) => drop(trailers.insert("grpc-message", text.parse().unwrap())),
    }
    body.send_trailers(trailers).ok()?;
    while request.body_mut().data().await?.is_ok() {}
    None
}
