//! The processors for which there are programs, and the static build for each.

use std::process::Command;

use crate::workspace::cargo;

/// Makes the crate `getrandom` use the system call. It would look for it with `dlsym`, and then need `/dev/urandom`.
const GETRANDOM: &str = r#"--cfg=getrandom_backend="linux_getrandom""#;

/// A processor by its names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Processor {
    /// Name in Debian and OCI.
    pub(crate) name: &'static str,
    /// Name in Rust and GNU.
    pub(crate) arch: &'static str,
}

const ALL: [Processor; 2] = [
    Processor {
        name: "amd64",
        arch: "x86_64",
    },
    Processor {
        name: "arm64",
        arch: "aarch64",
    },
];

impl Processor {
    /// Returns the processor of this machine, and the other one.
    pub(crate) fn both() -> Result<[Self; 2], String> {
        match ALL.iter().position(|one| one.is_host()) {
            Some(at) => Ok([ALL[at], ALL[1 - at]]),
            None => Err(format!(
                "there are no packages for {}",
                std::env::consts::ARCH
            )),
        }
    }

    fn is_host(self) -> bool {
        self.arch == std::env::consts::ARCH
    }

    pub(crate) fn target(self) -> String {
        format!("{}-unknown-linux-gnu", self.arch)
    }

    /// Returns the name of a program of GCC or binutils that works for this processor.
    pub(crate) fn tool(self, name: &str) -> String {
        match self.is_host() {
            true => name.to_owned(),
            false => format!("{}-linux-gnu-{name}", self.arch),
        }
    }

    /// Returns the command that builds static programs, with further flags of the compiler. Since it names a target, build
    /// scripts and macros do not get the flags.
    pub(crate) fn build(self, flags: &[&str]) -> Command {
        let linker = format!("-Clinker={}", self.tool("gcc"));
        let flags = [&["-Ctarget-feature=+crt-static", GETRANDOM, &linker], flags].concat();
        let mut command = cargo();
        command.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
        command.args([
            "build",
            "--package=quorate-server",
            "--package=quorate-ctl",
            "--profile=lto",
            "--locked",
            "--offline",
            "--target",
            &self.target(),
        ]);
        command
    }
}
