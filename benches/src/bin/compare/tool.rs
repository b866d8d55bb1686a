//! etcd's `benchmark` tool.
use std::process::{Child, Command, Stdio};

use quorate_benches::{Outcome, RATE, Settings};
use quorate_integration_tests::TlsFiles;

/// Arguments that put the key for which `{key}` stands.
pub(crate) const ONE_KEY: &str = "--clients 1 --conns 1 put --key-size 1 --key-space-size 2 --sequential-keys --val-size 256 --total 2";

/// The tool, and the members that it connects to.
pub(crate) struct Tool<'a> {
    pub(crate) settings: &'a Settings,
    /// With commas between them.
    pub(crate) endpoints: &'a str,
    pub(crate) tls: Option<&'a TlsFiles>,
}

/// Rate and latency of a load. A figure is NaN if the tool did not print it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Speed {
    pub(crate) rate: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
}

impl Tool<'_> {
    /// Runs a load, and returns the last summary that it prints. In `args`, `{n}` is the number of operations.
    pub(crate) fn run(&self, args: &str, operations: u64) -> Outcome<Speed> {
        finish(self.start(args, operations)?)
    }

    pub(crate) fn start(&self, args: &str, operations: u64) -> Outcome<Child> {
        let tool = self.settings.tool()?;
        let mut command = Command::new(tool);
        if let Some(certificates) = self.tls {
            command.arg("--cacert").arg(&certificates.authority);
            command.arg("--cert").arg(&certificates.own.cert);
            command.arg("--key").arg(&certificates.own.key);
        }
        command.args(["--endpoints", self.endpoints, "--precise"]);
        command.args(args.split(' ').map(|word| match word {
            "{n}" => operations.to_string(),
            // This is the tool's second sequential key of one byte.
            "{key}" => "\u{2}".to_owned(),
            "{empty}" => String::new(),
            other => other.to_owned(),
        }));
        command.stdout(Stdio::piped()).stderr(Stdio::null());
        Ok(command
            .spawn()
            .map_err(|error| format!("{}: {error}", tool.display()))?)
    }
}

impl Speed {
    pub(crate) fn figures(self) -> [(&'static str, f64); 3] {
        [
            (RATE, self.rate),
            ("p50 ms", self.p50_ms),
            ("p99 ms", self.p99_ms),
        ]
    }
}

/// Waits for the tool, and returns the last summary that it has printed. It is an error if a call has failed.
pub(crate) fn finish(tool: Child) -> Outcome<Speed> {
    let output = tool.wait_with_output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() || text.contains("Error distribution") {
        return Err(format!("the tool ended with {}: {text}", output.status).into());
    }
    let number_after = |label: &str| {
        let rest = text.rsplit_once(label).map(|(_, rest)| rest);
        let number = rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
        number.unwrap_or(f64::NAN)
    };
    Ok(Speed {
        rate: number_after("Requests/sec:"),
        p50_ms: number_after("50% in") * 1e3,
        p99_ms: number_after(" 99% in") * 1e3,
    })
}
