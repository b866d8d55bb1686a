//! Calls of all methods with any of their options, drawn from the API's descriptors.
//!
//! The encodings are not canonical: fields come in any order, more than once, and with their default values.

use std::time::Duration;

use bytes::Bytes;
use prost::encoding::{self, WireType};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::play::{CallResults, Player};
use crate::dynamic_api::{DynamicApi, path};
use crate::{Client, Failure, Outcome, Random, RawCodec};

/// Methods whose effects would outlast the step. Other steps call all but the last two.
const LEFT_OUT: [&str; 5] = [
    "Alarm",
    "MemberAdd",
    "AuthEnable",
    "AuthDisable",
    "Downgrade",
];
/// Number of calls of each method of the service `KV`, and of each other one.
const KV_CALLS: usize = 40;
const OTHER_CALLS: usize = 3;
const NESTING_MAX: usize = 4;
/// Keys, values and names. They come after all other keys, so that no range reaches those.
const TEXTS: [&str; 6] = ["", "za", "zb", "zc", "zd", "ze"];
const TTL_S: u64 = 3_600;
const UNKNOWN_FIELD: u32 = 99;
/// Time limit of a call, and of one that may have no response: a lock that is held, or a request on a stream.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const SILENCE_TIMEOUT: Duration = Duration::from_millis(200);

/// Makes the calls of a seed through the first member.
pub(super) fn run(player: &Player<'_>, seed: u64) -> Outcome<CallResults> {
    let random = &mut Random::new(seed);
    let methods = DynamicApi::new()
        .methods()
        .into_iter()
        .filter(|method| !LEFT_OUT.contains(&method.name()));
    let methods = methods.flat_map(|method| {
        let count = if method.parent_service().name() == "KV" {
            KV_CALLS
        } else {
            OTHER_CALLS
        };
        vec![method; count]
    });
    player.cluster.block_on(async {
        let client = player.client(0)?;
        let mut results = Vec::new();
        for method in random.shuffled(methods.collect()) {
            let request = Bytes::from(draw_message(random, &method.input(), 0));
            let name = format!("{} {request:x}", path(&method));
            let may_wait = method.is_client_streaming()
                || ["Lock", "Campaign", "Observe"].contains(&method.name());
            let call = call(&client, &method, request);
            let result = match may_wait {
                true => timeout(SILENCE_TIMEOUT, call).await.unwrap_or(Ok(())),
                false => timeout(CALL_TIMEOUT, call)
                    .await
                    .map_err(|_| Failure::new(format!("no response to {name}")))?,
            };
            results.push((name, result.map(|()| String::new())));
        }
        Ok(results)
    })
}

/// Sends one request, and waits for the first response.
async fn call(client: &Client, method: &MethodDescriptor, request: Bytes) -> Outcome {
    let (sender, requests) = mpsc::channel(1);
    sender.try_send(request).expect("the new queue is empty");
    let _open = method.is_client_streaming().then_some(sender);
    let mut responses = client
        .both_ways(&path(method), requests, RawCodec, Default::default())
        .await?;
    responses.message().await?;
    Ok(())
}

fn draw_message(random: &mut Random, message: &MessageDescriptor, nesting: usize) -> Vec<u8> {
    let mut fields = Vec::new();
    for field in message.fields().filter(|_| nesting <= NESTING_MAX) {
        let count = match field.kind() {
            _ if field.name() == "TTL" => 1,
            Kind::Bytes | Kind::String => random.pick(&[0, 1, 1, 1, 1, 1, 1, 2]),
            _ => random.pick(&[0, 0, 0, 0, 0, 1, 1, 2]),
        };
        fields.extend((0..count).map(|_| draw_field(random, &field, nesting)));
    }
    let mut bytes = random.shuffled(fields).concat();
    if random.one_in(8) {
        encoding::uint64::encode(UNKNOWN_FIELD, &1, &mut bytes);
    }
    bytes
}

fn draw_field(random: &mut Random, field: &FieldDescriptor, nesting: usize) -> Vec<u8> {
    let tag = field.number();
    let mut out = Vec::new();
    match field.kind() {
        Kind::Message(inner) => {
            encoding::bytes::encode(tag, &draw_message(random, &inner, nesting + 1), &mut out)
        }
        Kind::Bytes | Kind::String => {
            encoding::string::encode(tag, &random.pick(&TEXTS).to_owned(), &mut out)
        }
        // A lease that expires would make the results depend on the time.
        _ if field.name() == "TTL" => encoding::uint64::encode(tag, &TTL_S, &mut out),
        kind => {
            let end = kind
                .as_enum()
                .map_or(3, |values| values.values().len() as u64);
            let number = random.below(end).to_le_bytes()[0];
            encoding::encode_key(tag, WireType::Varint, &mut out);
            out.extend(if random.one_in(8) {
                vec![number | 0x80, 0]
            } else {
                vec![number]
            });
        }
    }
    out
}
