//! Access to the API without generated types: methods by name, messages as JSON.

use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor,
    SerializeOptions,
};
use serde_json::Value;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::failure::{Failure, Outcome};

/// All services and messages of the API.
#[derive(Debug, Clone)]
pub(crate) struct DynamicApi {
    pool: DescriptorPool,
}

impl DynamicApi {
    pub(crate) fn new() -> DynamicApi {
        let pool = DescriptorPool::decode(quorate_proto::FILE_DESCRIPTOR_SET);
        DynamicApi {
            pool: pool.expect("the project's own descriptors are whole"),
        }
    }

    /// Returns the methods of all services.
    pub(crate) fn methods(&self) -> Vec<MethodDescriptor> {
        self.pool
            .services()
            .flat_map(|service| Vec::from_iter(service.methods()))
            .collect()
    }

    /// Returns the method with a short name, such as `KV/Put`.
    pub(crate) fn method(&self, rpc: &str) -> Outcome<MethodDescriptor> {
        let unknown = || Failure::new(format!("unknown method {rpc}"));
        let (service, method) = rpc.split_once('/').ok_or_else(unknown)?;
        let service = self
            .pool
            .services()
            .find(|s| s.name() == service)
            .ok_or_else(unknown)?;
        service
            .methods()
            .find(|m| m.name() == method)
            .ok_or_else(unknown)
    }
}

/// Returns the HTTP path of a method.
pub(crate) fn path(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

/// Converts proto3 JSON to a message.
pub(crate) fn from_json(descriptor: MessageDescriptor, json: &Value) -> Outcome<DynamicMessage> {
    let options = DeserializeOptions::new();
    Ok(DynamicMessage::deserialize_with_options(
        descriptor, json, &options,
    )?)
}

/// Converts a message to proto3 JSON with the field names of the `.proto` files.
pub(crate) fn to_json(message: &DynamicMessage) -> Outcome<Value> {
    let options = SerializeOptions::new().use_proto_field_name(true);
    Ok(message.serialize_with_options(serde_json::value::Serializer, &options)?)
}

/// Codec for messages that are known only by their descriptor.
#[derive(Debug, Clone)]
pub(crate) struct DynamicCodec {
    pub(crate) answer: MessageDescriptor,
}

impl Codec for DynamicCodec {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = DynamicEncoder;
    type Decoder = DynamicDecoder;

    fn encoder(&mut self) -> DynamicEncoder {
        DynamicEncoder
    }

    fn decoder(&mut self) -> DynamicDecoder {
        DynamicDecoder(self.answer.clone())
    }
}

/// Encoder of [`DynamicCodec`].
#[derive(Debug)]
pub(crate) struct DynamicEncoder;

impl Encoder for DynamicEncoder {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, item: DynamicMessage, buf: &mut EncodeBuf<'_>) -> Result<(), Status> {
        item.encode(buf)
            .map_err(|e| Status::internal(e.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::default()
    }
}

/// Decoder of [`DynamicCodec`].
#[derive(Debug)]
pub(crate) struct DynamicDecoder(MessageDescriptor);

impl Decoder for DynamicDecoder {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, buf: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        let message = DynamicMessage::decode(self.0.clone(), buf);
        message
            .map(Some)
            .map_err(|e| Status::internal(e.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::default()
    }
}
