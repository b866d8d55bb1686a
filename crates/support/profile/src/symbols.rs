//! Names, files and lines of addresses, from the files of the loaded modules.
use std::collections::BTreeMap;

use crate::profile::{Kind, Profile, Stack};

/// Function at an address. An address has several if functions are inlined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Frame {
    /// Name for people.
    pub(crate) name: String,
    /// Name in the program's file.
    pub(crate) symbol: String,
    /// Source file; empty if the program has no line tables.
    pub(crate) file: String,
    pub(crate) line: u32,
}

impl Frame {
    fn named(name: String) -> Self {
        Self {
            name,
            ..Self::default()
        }
    }

    /// Returns true for the functions of the global allocator and of the sampling.
    fn is_allocator(&self) -> bool {
        const PREFIXES: [&str; 4] = ["backtrace::", "quorate_profile::", "profile::", "_Unwind_"];
        const SUFFIXES: [&str; 3] = ["__rust_alloc", "__rust_alloc_zeroed", "__rust_realloc"];
        let name = self.name.trim_start_matches('<');
        PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            || SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
    }

    /// Returns true for the functions of the standard library's containers and iterators.
    fn is_container(&self) -> bool {
        let name = self.name.trim_start_matches('<');
        name.starts_with("alloc::") || name.starts_with("core::") || name.contains(" as alloc::")
    }
}

/// Returns how many of the innermost frames belong to the allocator or the standard containers, which a heap profile
/// hides.
fn allocation_frames(frames: &[Frame]) -> usize {
    // Any function may be inlined into those of the allocator.
    let outermost_allocator_frame = frames.iter().rposition(Frame::is_allocator);
    let allocator_count = outermost_allocator_frame.map_or(0, |position| position + 1);
    let containers = frames[allocator_count..]
        .iter()
        .take_while(|frame| frame.is_container());
    allocator_count + containers.count()
}

/// Frames of all addresses of a profile.
pub(crate) struct Symbols {
    /// **Invariant:** each address has at least one frame; the innermost is first.
    frames: BTreeMap<u64, Vec<Frame>>,
    /// Frame for each thread with samples that have no stack.
    placeholders: BTreeMap<Option<String>, [Frame; 1]>,
    hides_allocator: bool,
}

impl Symbols {
    /// Looks up the functions, files and lines of all addresses in a profile.
    pub(crate) fn resolve(profile: &Profile) -> Self {
        let mut frames = BTreeMap::new();
        let mut placeholders = BTreeMap::new();
        for stack in profile.samples.keys() {
            for &address in &stack.addresses {
                frames.entry(address).or_insert_with(|| resolve(address));
            }
            if stack.addresses.is_empty() {
                let name = stack.thread.as_deref().unwrap_or("[no stack]");
                placeholders.insert(stack.thread.clone(), [Frame::named(name.to_owned())]);
            }
        }
        // The library caches the parsed symbol tables, which are larger than the heap of a small member.
        backtrace::clear_symbol_cache();
        Self {
            frames,
            placeholders,
            hides_allocator: matches!(profile.kind, Kind::Heap | Kind::Allocations),
        }
    }

    /// Returns the addresses of a stack with their frames, innermost first. A stack of a heap profile begins with the
    /// first caller outside the allocator and the standard containers. An empty stack gets one frame at the address 0.
    pub(crate) fn locations<'a>(
        &'a self,
        stack: &'a Stack,
    ) -> impl Iterator<Item = (u64, &'a [Frame])> {
        // Hiding continues from one address to the next, until one has a frame that is shown.
        let mut is_hiding = self.hides_allocator;
        let located = stack.addresses.iter().filter_map(move |address| {
            let frames = self.frames.get(address)?;
            let hidden_count = if is_hiding {
                allocation_frames(frames)
            } else {
                0
            };
            is_hiding = hidden_count == frames.len();
            if is_hiding {
                return None;
            }
            Some((*address, &frames[hidden_count..]))
        });
        let placeholder = if stack.addresses.is_empty() {
            self.placeholders.get(&stack.thread)
        } else {
            None
        };
        located.chain(placeholder.map(|frames| (0, &frames[..])))
    }
}

/// Returns the frames at an address, innermost first. Without a symbol, returns one frame that is named by the address.
fn resolve(address: u64) -> Vec<Frame> {
    let mut frames = Vec::new();
    // The library expects a return address, and subtracts 1 from it.
    let return_address = usize::try_from(address).unwrap_or(0).wrapping_add(1);
    backtrace::resolve(
        std::ptr::without_provenance_mut(return_address),
        |symbol_info| {
            let Some(name) = symbol_info.name() else {
                return;
            };
            let file = symbol_info.filename().map(|file| file.to_string_lossy());
            let file = file.unwrap_or_default().into_owned();
            frames.push(Frame {
                name: qualify(format!("{name:#}"), &file),
                symbol: String::from_utf8_lossy(name.as_bytes()).into_owned(),
                file,
                line: symbol_info.lineno().unwrap_or(0),
            });
        },
    );
    if frames.is_empty() {
        frames.push(Frame::named(format!("{address:#x}")));
    }
    frames
}

/// Prefixes the name of a Rust function that has no path with its crate and modules, which are derived from its source
/// `file`. Line tables have only names like `poll<T>`, and tools would sum all functions with the same name.
fn qualify(name: String, file: &str) -> String {
    let without_generics = name.split('<').next().unwrap_or("");
    if without_generics.is_empty() || without_generics.contains("::") {
        return name;
    }
    let path = file.strip_suffix(".rs");
    let Some((package_dir, module_path)) = path.and_then(|path| path.rsplit_once("/src/")) else {
        return name;
    };
    let package = crate_name(package_dir);
    let modules = module_path
        .split('/')
        .filter(|part| !matches!(*part, "mod" | "lib" | "main"));
    let mut parts = vec![package.as_str()];
    parts.extend(modules);
    parts.push(without_generics);
    parts.join("::")
}

/// Returns the name of the crate in a package's directory. That of a package from a registry ends with its version, which is
/// dropped: `tokio-util-0.7.1` gives `tokio_util`.
fn crate_name(package_dir: &str) -> String {
    let dir_name = package_dir.rsplit('/').next().unwrap_or("");
    let words: Vec<&str> = dir_name
        .split('-')
        .take_while(|word| !word.contains('.'))
        .collect();
    words.join("_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_from_line_tables_get_module_of_their_file() {
        for (name, file, expected) in [
            (
                "range",
                "/a/crates/member/rpc/src/service/kv.rs",
                "rpc::service::kv::range",
            ),
            (
                "push<u8, a::B>",
                "/rustc/1/library/alloc/src/vec/mod.rs",
                "alloc::vec::push",
            ),
            (
                "{closure#0}",
                "/a/src/b/hyper-util-0.1.2/src/lib.rs",
                "hyper_util::{closure#0}",
            ),
            (
                "std::rt::start",
                "/rustc/1/library/std/src/rt.rs",
                "std::rt::start",
            ),
            ("<A as B>::f", "/a/src/b.rs", "<A as B>::f"),
            ("mi_free", "/mimalloc/src/free.c", "mi_free"),
            ("memcpy", "", "memcpy"),
        ] {
            assert_eq!(qualify(name.to_owned(), file), expected);
        }
    }
}
