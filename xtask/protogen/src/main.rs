//! Generates `crates/proto/src/generated` from `crates/proto/proto`, and the same in `crates/features/insight`.
//!
//! `protogen generate` writes the files, `protogen check` fails when they differ from what would be written.
use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

use prost::Message as _;

type Outcome = Result<(), Box<dyn Error>>;
/// Writes the code of a package into a directory.
type Generator = fn(&Path, &Path) -> Outcome;

fn main() -> Outcome {
    let args: Vec<String> = env::args().skip(1).collect();
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates");
    let packages: [(_, Generator); 2] =
        [("proto", generate_etcd), ("features/insight", generate_own)];
    for (name, generate) in packages {
        let package = crates.join(name);
        match args.first().map(String::as_str) {
            Some("generate") => generate(&package, &package.join("src/generated"))?,
            Some("check") => check(&package, generate)?,
            _ => return Err("usage: protogen generate|check".into()),
        }
    }
    Ok(())
}

/// Every `.proto` file below `dir`, in byte order of its path.
fn proto_files(dir: &Path) -> Result<Vec<PathBuf>, Box<dyn Error>> {
    let mut found = Vec::new();
    let mut open = vec![dir.to_path_buf()];
    while let Some(dir) = open.pop() {
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            if path.is_dir() {
                open.push(path);
            } else if path.extension().is_some_and(|e| e == "proto") {
                found.push(path);
            }
        }
    }
    found.sort();
    Ok(found)
}

/// Messages that hold passwords, their hashes, or tokens: how they are shown is written by hand, in `src/redact.rs`.
const SECRETS: [&str; 6] = [
    ".authpb.User",
    ".etcdserverpb.AuthUserAddRequest",
    ".etcdserverpb.AuthUserChangePasswordRequest",
    ".etcdserverpb.AuthenticateRequest",
    ".etcdserverpb.AuthenticateResponse",
    ".etcdserverpb.InternalAuthenticateRequest",
];

/// Generates the messages of Quorate's own service. They are also stored and shown as JSON.
fn generate_own(package: &Path, out: &Path) -> Outcome {
    let root = package.join("proto");
    fs::create_dir_all(out)?;
    prost_build::Config::new()
        .message_attribute(
            ".",
            "#[derive(serde::Serialize, serde::Deserialize)]\n#[serde(default)]",
        )
        .out_dir(out)
        .compile_fds(protox::compile(proto_files(&root)?, [&root])?)?;
    Ok(())
}

fn generate_etcd(proto: &Path, out: &Path) -> Outcome {
    let root = proto.join("proto");
    let descriptors = protox::compile(proto_files(&root)?, [&root])?;
    if out.exists() {
        fs::remove_dir_all(out)?;
    }
    fs::create_dir_all(out)?;
    let mut without_source = descriptors.clone();
    for file in &mut without_source.file {
        file.source_code_info = None;
    }
    fs::write(out.join("descriptors.bin"), without_source.encode_to_vec())?;
    prost_build::Config::new()
        .bytes(["."])
        .skip_debug(SECRETS)
        .btree_map([".grpc"])
        .enable_type_names()
        .out_dir(out)
        .compile_fds(descriptors)?;
    Ok(())
}

fn check(proto: &Path, generate: Generator) -> Outcome {
    let fresh = env::temp_dir().join(format!("protogen-{}", std::process::id()));
    generate(proto, &fresh)?;
    let kept = proto.join("src/generated");
    let mut stale = Vec::new();
    for entry in fs::read_dir(&fresh)? {
        let name = entry?.file_name();
        if fs::read(fresh.join(&name))? != fs::read(kept.join(&name)).unwrap_or_default() {
            stale.push(name.to_string_lossy().into_owned());
        }
    }
    fs::remove_dir_all(&fresh)?;
    if stale.is_empty() {
        return Ok(());
    }
    Err(format!(
        "stale generated files: {}; run `protogen generate`",
        stale.join(", ")
    )
    .into())
}
