//! A shadow of the cluster, which is killed now and then.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::ctl::Ctl;
use super::site::{STEP_TIMEOUT, Site, VOTERS};
use crate::failure::{Failure, Outcome};
use crate::launcher::Server;
use crate::panics::find_panic;
use crate::random::Random;
use crate::server::ServerSetup;

/// Longest time for which it runs, and for which it is down.
const UP_MAX: Duration = Duration::from_secs(30);
const DOWN_MAX: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct Shadow {
    server: Option<Server>,
    pub(super) setup: ServerSetup,
    /// Time of the next start or kill; `None` once it is left alone.
    due: Option<Instant>,
    random: Random,
}

impl Shadow {
    /// Prepares a shadow of the voters.
    pub(super) fn new(site: &mut Site) -> Outcome<Shadow> {
        let urls = VOTERS.map(|place| site.cluster.member(place).client_url());
        let mut args = vec![
            format!("--shadow-of={}", urls.join(",")),
            "--shadow-compare-interval=2s".to_owned(),
        ];
        args.extend(
            site.clients
                .password
                .map(|password| format!("--shadow-user=root:{password}")),
        );
        let mut binary = site.settings.tested.clone();
        if let Some(files) = &site.clients.tls {
            let paths = [
                ("cacert", &files.authority),
                ("cert", &files.own.cert),
                ("key", &files.own.key),
            ];
            args.extend(paths.map(|(name, path)| format!("--shadow-{name}={}", path.display())));
            binary = binary.with_tls(files);
        }
        Ok(Shadow {
            server: None,
            setup: ServerSetup::new(&binary)?
                .with_args(&Vec::from_iter(args.iter().map(String::as_str))),
            due: Some(Instant::now()),
            random: Random::new(site.random.number()),
        })
    }

    /// Kills it, and leaves it down until [`check`].
    pub(super) fn stop(&mut self) -> Outcome {
        self.due = None;
        self.server
            .take()
            .map_or(Ok(()), |mut server| server.kill())
    }

    /// Starts or kills it, if that is due. Fails if it has ended by itself.
    pub(super) fn tick(&mut self) -> Outcome {
        if self.due.is_none_or(|due| Instant::now() < due) {
            return Ok(());
        }
        let longest = match self.server.take() {
            Some(mut server) => server.kill().map(|()| DOWN_MAX)?,
            None => {
                self.server = Some(self.setup.spawn()?);
                UP_MAX
            }
        };
        self.due = Some(Instant::now() + self.random.between(Duration::ZERO, longest));
        Ok(())
    }
}

/// Checks that the shadow finds equal hashes at the last `revision`. If the cluster `may_differ` from its own past, the shadow may
/// instead refuse to follow it.
pub(super) fn check(site: &mut Site, revision: i64, may_differ: bool) -> Outcome {
    let Some(shadow) = &mut site.shadow else {
        return Ok(());
    };
    shadow.due = None;
    if shadow.server.is_none() {
        shadow.server = Some(shadow.setup.spawn()?);
    }
    let scheme = site.clients.tls.as_ref().map_or("http", |_| "https");
    let url = format!("{scheme}://{}", shadow.setup.endpoint());
    let compared = site.retry(STEP_TIMEOUT, |site| {
        let text = Ctl::run_at(site, &url, "shadow status -w json")
            .unwrap_or_else(|failure| failure.to_string());
        let json = text
            .lines()
            .find_map(|line| line[line.find('{')?..].parse().ok());
        let status: Value = json.unwrap_or_default();
        let is_equal = status["state"] == "following" && status["compared_revision"] == revision;
        let refuses = status["state"] == "stopped" || text.contains("now belongs to cluster");
        (is_equal || may_differ && refuses)
            .then_some(())
            .ok_or(Failure::new(text))
    });
    let log = site
        .shadow
        .as_ref()
        .map(|shadow| shadow.setup.log())
        .unwrap_or_default();
    if let Some(text) = find_panic(&log) {
        site.find("panic", format!("the shadow: {text:.300}"));
    }
    if let Err(failure) = compared {
        site.find(
            "shadow",
            format!("the cluster has revision {revision}: {failure}"),
        );
    }
    Ok(())
}
