//! The list of the targets, and the check of their memory.

use crate::{
    archive, certificates, etcd_directory, gateway_json, http1, http2, image, kubernetes, log,
    peer_messages, protobuf,
};

/// A parser with the checks of its results.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Name of the target, and of its file in `corpus`.
    pub name: &'static str,
    /// Returns `None` if the parser rejects the input.
    check: fn(&[u8]) -> Option<()>,
    /// Most memory that the parser and its checks may hold at a time, in MiB. Inputs have at most 20,000 bytes.
    memory_mib_max: u64,
}

const fn target(name: &'static str, check: fn(&[u8]) -> Option<()>, memory_mib_max: u64) -> Target {
    Target {
        name,
        check,
        memory_mib_max,
    }
}

/// All targets.
pub const TARGETS: &[Target] = &[
    target("archive", archive::check, 32),
    target("certificates", certificates::check, 4),
    target("etcd_directory", etcd_directory::check, 32),
    target("gateway_json", gateway_json::check, 8),
    target("http1", http1::check, 4),
    target("http2", http2::check, 16),
    target("image", image::check, 8),
    target("kubernetes", kubernetes::check, 16),
    target("log", log::check, 8),
    target("peer_messages", peer_messages::check, 16),
    target("protobuf", protobuf::check, 16),
    target("yaml", |text| quorate_config::check_yaml(text).ok(), 64),
];

impl Target {
    /// Runs the target, and returns true if its parser accepts the input.
    ///
    /// # Panics
    /// The parser panics, has a wrong result, or needs too much memory.
    pub fn run(&self, input: &[u8]) -> bool {
        let mut is_accepted = false;
        let memory = allocation_counter::measure(|| is_accepted = (self.check)(input).is_some());
        assert!(
            memory.bytes_max <= self.memory_mib_max << 20,
            "{} bytes of input take {} bytes of memory",
            input.len(),
            memory.bytes_max
        );
        is_accepted
    }
}

/// Runs a parser of requests.
///
/// # Panics
/// It needs more memory than `bytes_max`, and a little for an empty message.
pub(crate) fn within<T>(bytes_max: usize, parse: impl FnOnce() -> T) -> T {
    const BASE_BYTES: usize = 16 << 10;
    let mut result = None;
    let memory = allocation_counter::measure(|| result = Some(parse()));
    assert!(
        memory.bytes_max <= (BASE_BYTES + bytes_max) as u64,
        "a request takes {} bytes of memory instead of {bytes_max}",
        memory.bytes_max
    );
    result.expect("the parser has run")
}

#[cfg(test)]
mod tests {
    use flate2::read::GzDecoder;

    use super::*;

    #[test]
    fn each_corpus_passes_and_has_inputs_that_are_accepted_and_rejected() {
        for target in TARGETS {
            let dir = env!("CARGO_MANIFEST_DIR");
            let name = target.name;
            let file = std::fs::File::open(format!("{dir}/corpus/{name}.gz")).unwrap();
            let corpus = std::io::read_to_string(GzDecoder::new(file)).unwrap();
            let run = |(at, line): (usize, &str)| {
                let byte = |at| u8::from_str_radix(&line[at..at + 2], 16).unwrap();
                let input = Vec::from_iter((0..line.len()).step_by(2).map(byte));
                let result = std::panic::catch_unwind(|| target.run(&input));
                result.unwrap_or_else(|_| panic!("{name} fails with line {}", at + 1))
            };
            let results = Vec::from_iter(corpus.lines().enumerate().map(run));
            assert!(results.contains(&true), "{name} accepts no input");
            assert!(results.contains(&false), "{name} rejects no input");
        }
    }

    #[test]
    #[should_panic(expected = "bytes of memory")]
    fn target_that_takes_too_much_memory_fails() {
        let greedy = |_: &[u8]| std::hint::black_box(vec![0_u8; 2 << 20]).first().map(drop);
        target("greedy", greedy, 1).run(b"");
    }
}
