//! The file format of pprof.
//!
//! **Shape**: a message `perftools.profiles.Profile`, compressed with gzip. Texts are positions in its string table, whose
//! first entry is empty. Ids begin at 1.
//!
//! Source: github.com/google/pprof proto/profile.proto.
use std::collections::BTreeMap;
use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;

use crate::profile::{self, Profile};
use crate::symbols::{Frame, Symbols};
use crate::system::loaded_modules;

/// Encodes a profile as pprof's Protobuf message, compressed with gzip.
pub(crate) fn encode(profile: &Profile, symbols: &Symbols) -> Vec<u8> {
    let mut builder = Builder::default();
    // The format requires the first entry of the string table to be empty.
    builder.text("");
    builder.add_header(profile);
    for (stack, values) in &profile.samples {
        let locations = symbols.locations(stack);
        let sample = Sample {
            location_ids: locations
                .map(|(address, frames)| builder.location(address, frames))
                .collect(),
            values: values.clone(),
            label: stack.thread.as_ref().map(|thread| Label {
                key: builder.text("thread"),
                text: builder.text(thread),
            }),
        };
        builder.message.samples.push(sample);
    }
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    let written = gzip.write_all(&builder.message.encode_to_vec());
    written
        .and_then(|()| gzip.finish())
        .expect("a vector takes all bytes")
}

#[derive(Default)]
struct Builder<'a> {
    message: ProfileMessage,
    texts: BTreeMap<String, u64>,
    /// Ids by name, symbol and file.
    functions: BTreeMap<(u64, u64, u64), u64>,
    /// Ids by address, number of frames and innermost name.
    locations: BTreeMap<(u64, usize, Option<&'a str>), u64>,
}

impl<'a> Builder<'a> {
    /// Adds everything but the samples: the value types, the period, the times, and a mapping for each loaded module.
    fn add_header(&mut self, profile: &Profile) {
        let types = profile.kind.value_types();
        self.message.sample_types = types.iter().map(|kind| self.value_type(*kind)).collect();
        let (main_name, _unit) = types[profile.kind.main_value()];
        self.message.default_sample_type = self.text(main_name);
        let (period, period_type) = profile.kind.period();
        self.message.period = period;
        self.message.period_type = Some(self.value_type(period_type));
        self.message.time_nanos = profile.started_unix_ns;
        self.message.duration_nanos =
            i64::try_from(profile.duration.as_nanos()).unwrap_or(i64::MAX);
        for (id, module) in (1..).zip(loaded_modules(false)) {
            let mapping = Mapping {
                id,
                memory_start: module.code.start,
                memory_limit: module.code.end,
                file_offset: module.file_offset,
                filename: self.text(&module.path),
                // Without this, pprof looks for the file on its own machine, and then asks the server for names.
                has_functions: true,
            };
            self.message.mappings.push(mapping);
        }
    }

    /// Returns the index of a text in the string table, and adds the text if it is new.
    fn text(&mut self, text: &str) -> u64 {
        if let Some(&at) = self.texts.get(text) {
            return at;
        }
        let at = self.message.strings.len() as u64;
        self.message.strings.push(text.to_owned());
        self.texts.insert(text.to_owned(), at);
        at
    }

    fn value_type(&mut self, (name, unit): profile::ValueType) -> ValueType {
        ValueType {
            name: self.text(name),
            unit: self.text(unit),
        }
    }

    /// Returns the id of a frame's function, and adds the function if it is new.
    fn function(&mut self, frame: &Frame) -> u64 {
        let key = (
            self.text(&frame.name),
            self.text(&frame.symbol),
            self.text(&frame.file),
        );
        *self.functions.entry(key).or_insert_with(|| {
            let id = self.message.functions.len() as u64 + 1;
            let (name, system_name, filename) = key;
            self.message.functions.push(Function {
                id,
                name,
                system_name,
                filename,
            });
            id
        })
    }

    /// Returns the id of the location for an address and its inlined frames, and adds the location if it is new.
    fn location(&mut self, address: u64, frames: &'a [Frame]) -> u64 {
        let key = (
            address,
            frames.len(),
            frames.first().map(|frame| frame.name.as_str()),
        );
        if let Some(&id) = self.locations.get(&key) {
            return id;
        }
        let mut mappings = self.message.mappings.iter();
        let mapping = mappings
            .find(|mapping| (mapping.memory_start..mapping.memory_limit).contains(&address));
        let id = self.message.locations.len() as u64 + 1;
        let mapping_id = mapping.map_or(0, |mapping| mapping.id);
        let line = |frame: &Frame| Line {
            function_id: self.function(frame),
            line: frame.line,
        };
        let lines = frames.iter().map(line).collect();
        self.message.locations.push(Location {
            id,
            mapping_id,
            address,
            lines,
        });
        self.locations.insert(key, id);
        id
    }
}

#[derive(Message)]
struct ProfileMessage {
    #[prost(message, repeated, tag = "1")]
    sample_types: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    mappings: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    locations: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    functions: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    strings: Vec<String>,
    #[prost(int64, tag = "9")]
    time_nanos: i64,
    #[prost(int64, tag = "10")]
    duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    period: i64,
    #[prost(uint64, tag = "14")]
    default_sample_type: u64,
}

#[derive(Message)]
struct ValueType {
    #[prost(uint64, tag = "1")]
    name: u64,
    #[prost(uint64, tag = "2")]
    unit: u64,
}

#[derive(Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    location_ids: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    values: Vec<i64>,
    #[prost(message, optional, tag = "3")]
    label: Option<Label>,
}

#[derive(Message)]
struct Label {
    #[prost(uint64, tag = "1")]
    key: u64,
    #[prost(uint64, tag = "2")]
    text: u64,
}

#[derive(Message)]
struct Mapping {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    memory_start: u64,
    #[prost(uint64, tag = "3")]
    memory_limit: u64,
    #[prost(uint64, tag = "4")]
    file_offset: u64,
    #[prost(uint64, tag = "5")]
    filename: u64,
    #[prost(bool, tag = "7")]
    has_functions: bool,
}

#[derive(Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    mapping_id: u64,
    #[prost(uint64, tag = "3")]
    address: u64,
    #[prost(message, repeated, tag = "4")]
    lines: Vec<Line>,
}

#[derive(Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
    #[prost(uint32, tag = "2")]
    line: u32,
}

#[derive(Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    name: u64,
    #[prost(uint64, tag = "3")]
    system_name: u64,
    #[prost(uint64, tag = "4")]
    filename: u64,
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;
    use crate::allocator::current_stack;
    use crate::profile::{Kind, Stack};

    #[test]
    fn ids_of_encoded_profile_lead_to_names_of_functions() {
        let mut profile = Profile::new(Kind::Cpu);
        let thread = Some("engine".to_owned());
        let addresses = current_stack(64);
        profile.add(Stack { thread, addresses }, &[2, 20]);
        profile.add(Stack::default(), &[1, 10]);
        let mut bytes = Vec::new();
        let compressed = profile.to_pprof();
        flate2::read::GzDecoder::new(&compressed[..])
            .read_to_end(&mut bytes)
            .unwrap();
        let message = ProfileMessage::decode(&bytes[..]).unwrap();
        let at = |id: u64| usize::try_from(id).unwrap();
        let text = |position: u64| message.strings[at(position)].as_str();
        let names = |sample: &Sample| -> Vec<&str> {
            let lines = sample
                .location_ids
                .iter()
                .flat_map(|id| &message.locations[at(id - 1)].lines);
            lines
                .map(|line| text(message.functions[at(line.function_id - 1)].name))
                .collect()
        };
        assert_eq!((text(0), text(message.default_sample_type)), ("", "cpu"));
        let [without_stack, with_stack] = &message.samples[..] else {
            panic!("{message:?}");
        };
        assert_eq!(names(without_stack), ["[no stack]"]);
        assert_eq!(with_stack.values, [2, 20]);
        assert_eq!(text(with_stack.label.as_ref().unwrap().text), "engine");
        let names = names(with_stack);
        assert!(
            names
                .iter()
                .any(|name| name.ends_with("lead_to_names_of_functions")),
            "{names:?}"
        );
        assert_eq!(
            message.locations[at(with_stack.location_ids[0] - 1)].mapping_id,
            1
        );
    }
}
