//! Commands of `quoratectl`, while the faults go on.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use test_kit::KillOnDrop;

use super::site::{STEP_TIMEOUT, Site};
use crate::failure::{Failure, Outcome};
use crate::panics::find_panic;

/// A running command. Dropping it interrupts it.
pub(super) struct Ctl {
    process: KillOnDrop,
    line: String,
    output: PathBuf,
}

impl Ctl {
    /// Starts a command with the endpoints of the running voters, the credentials and the archive. Blanks separate its words.
    pub(super) fn begin(site: &mut Site, line: &str) -> Outcome<Ctl> {
        let places = site.cluster.running().into_iter().take(3);
        let urls = Vec::from_iter(places.map(|place| site.cluster.member(place).client_url()));
        Ctl::begin_at(site, &urls.join(","), line)
    }

    fn begin_at(site: &mut Site, endpoints: &str, line: &str) -> Outcome<Ctl> {
        site.note(format_args!("quoratectl {line}"));
        let output = site.dir().join("output");
        let file = File::create(&output)?;
        let mut command = Command::new(site.settings.tested.quoratectl()?.path());
        command.args(line.split(' ')).env_clear();
        command.envs(site.settings.archive_variables(site.dir()));
        command.env("ETCDCTL_ENDPOINTS", endpoints);
        if let Some(password) = site.clients.password {
            command.env("ETCDCTL_USER", format!("root:{password}"));
        }
        if let Some(files) = &site.clients.tls {
            command.env("ETCDCTL_CACERT", &files.authority);
            command.env("ETCDCTL_CERT", &files.own.cert);
            command.env("ETCDCTL_KEY", &files.own.key);
        }
        command.stdin(Stdio::null()).stdout(file.try_clone()?);
        Ok(Ctl {
            process: KillOnDrop(command.stderr(file).spawn()?),
            line: line.to_owned(),
            output,
        })
    }

    /// Returns the result if the command has ended: its output, as a failure unless the exit code is 0.
    pub(super) fn poll(&mut self, site: &mut Site) -> Outcome<Option<Outcome<String>>> {
        let Some(status) = self.process.0.try_wait()? else {
            return Ok(None);
        };
        let output = String::from_utf8_lossy(&fs::read(&self.output)?).into_owned();
        site.note(format_args!("  {status}: {output:.600}"));
        if let Some(last) = output.lines().last().filter(|_| output.len() > 600) {
            site.note(format_args!("  last line: {last:.600}"));
        }
        if status.code().is_none() || find_panic(&output).is_some() {
            site.find(
                "panic",
                format!("quoratectl {}: {status}: {output:.300}", self.line),
            );
        }
        Ok(Some(match status.success() {
            true => Ok(output),
            false => Err(Failure::new(output.trim()).during(&self.line)),
        }))
    }

    /// Runs a command to its end, and returns its output.
    pub(super) fn run(site: &mut Site, line: &str) -> Outcome<String> {
        Ctl::begin(site, line)?.wait(site)
    }

    /// Does the same with other endpoints.
    pub(super) fn run_at(site: &mut Site, endpoints: &str, line: &str) -> Outcome<String> {
        Ctl::begin_at(site, endpoints, line)?.wait(site)
    }

    fn wait(mut self, site: &mut Site) -> Outcome<String> {
        let line = self.line.clone();
        let endless = || Failure::new("it does not end").during(&line);
        site.retry(STEP_TIMEOUT, |site| self.poll(site)?.ok_or_else(endless))?
    }

    /// Starts a command, and interrupts it at a drawn moment.
    pub(super) fn interrupt(site: &mut Site, line: &str) -> Outcome {
        let _running = Ctl::begin(site, line)?;
        let time_ms = 10 << site.random.below(8);
        site.sleep(Duration::from_millis(time_ms))
    }
}
