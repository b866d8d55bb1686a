//! Compiles the helpers of tests that are written in C.

use std::fs;
use std::path::Path;
use std::process::Command;

/// Compiles `source` into the file `output`. `flags` follow the source, so they may name libraries.
#[track_caller]
pub(crate) fn compile(source: &str, output: &Path, flags: &[&str]) {
    let source_path = output.with_extension("c");
    fs::write(&source_path, source).unwrap();
    let mut compiler = Command::new("cc");
    compiler.args(["-O1", "-o"]).arg(output).arg(source_path);
    assert!(compiler.args(flags).status().unwrap().success());
}

/// Compiles `source` into a library for `LD_PRELOAD`.
#[track_caller]
pub(crate) fn compile_library(source: &str, output: &Path) {
    compile(source, output, &["-shared", "-fPIC"]);
}
