//! JSON of the gateway. The input is the number of a method, and its request as JSON or its response as Protobuf.

use std::sync::LazyLock;

use prost::Message as _;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor};
use quorate_frontend::fuzz::parsers::{json_objects, read_json, write_json};
use quorate_proto::MethodDescriptor;

use crate::target::within;

/// Most memory for each byte of a request. A negative number of three bytes has ten in Protobuf, and is copied into its parent.
const MEMORY_PER_BYTE: usize = 20;

/// Methods of the API, as this project and the library `prost-reflect` describe them.
static METHODS: LazyLock<Vec<(MethodDescriptor, prost_reflect::MethodDescriptor)>> =
    LazyLock::new(|| {
        let pool = DescriptorPool::decode(quorate_proto::FILE_DESCRIPTOR_SET);
        let pool = pool.expect("the descriptors are whole");
        let mut methods = Vec::new();
        for service in pool.services() {
            methods.extend(service.methods().filter_map(|method| {
                let path = format!("/{}/{}", service.full_name(), method.name());
                Some((MethodDescriptor::find(&path)?, method))
            }));
        }
        methods
    });

/// Checks that a text which both accept is the same message here and in the library.
pub(crate) fn check(input: &[u8]) -> Option<()> {
    let (number, bytes) = input.split_first()?;
    let (ours, theirs) = METHODS.get(usize::from(number & 0x7f))?;
    if number & 0x80 != 0 {
        let response = DynamicMessage::decode(theirs.output(), bytes).ok()?;
        let encoded = response.encode_to_vec();
        let text = write_json(&encoded, ours.output, usize::MAX)?;
        assert_eq!(write_json(&encoded, ours.output, 1).as_ref(), Some(&text));
        let parsed = serde_json::from_str::<serde_json::Value>(&text);
        parsed.expect("a response is JSON");
        return compare(text.as_bytes(), &encoded, &theirs.output());
    }
    assert_eq!(json_objects(bytes, 3), json_objects(bytes, usize::MAX));
    let request = within(MEMORY_PER_BYTE * bytes.len(), || {
        read_json(bytes, ours.input)
    })?;
    // The gateway also takes this name in lower case.
    if memchr::memmem::find(bytes, b"ttl").is_none() {
        compare(bytes, &request, &theirs.input());
    }
    Some(())
}

/// Compares a message with the library's reading of its JSON, if the library can read that.
fn compare(json: &[u8], message: &[u8], descriptor: &MessageDescriptor) -> Option<()> {
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let mut text = serde_json::Deserializer::from_slice(json);
    let theirs = DynamicMessage::deserialize_with_options(descriptor.clone(), &mut text, &options);
    let theirs = theirs.ok()?;
    let ours = DynamicMessage::decode(descriptor.clone(), message);
    // JSON shows neither unknown fields nor default values.
    let show = |message: &DynamicMessage| serde_json::to_string(message).ok();
    assert_eq!(show(&ours.expect("it is a message")), show(&theirs));
    Some(())
}
