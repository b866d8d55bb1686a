//! The thread `limits`: reads `--limits-file` when it changes, and keeps the counts of the limiter and its guard up to date.
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::{CurrentStores, Handles, MemberStatus};
use quorate_insight::limits::Resource;
use quorate_limits::{GuardMode, Limiter, Notice, Rules, Stores};
use quorate_metrics::TextEncoder;
use quorate_net::Clock;

use crate::config::{Config, QuotaGuard, read_records};
use crate::tasks::{self, Workers};

/// Time between two rounds while the store changes.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Contents of the file, or the reason why it cannot be read.
type Contents = Result<Vec<u8>, String>;

/// The limits of a running member. Dropping it ends the thread.
pub(crate) struct Limits {
    pub(crate) shared: Arc<Shared>,
    wake: SyncSender<()>,
}

pub(crate) struct Shared {
    pub(crate) limiter: Arc<Limiter>,
    mode: GuardMode,
    /// True if the metrics may have a prefix.
    names_prefixes: bool,
    clock: Clock,
    /// Digest of the rules in use, and true if the file has others that were refused.
    file: Mutex<(String, bool)>,
    is_stopped: AtomicBool,
}

struct Worker {
    shared: Arc<Shared>,
    live: CurrentStores,
    view: Arc<MemberStatus>,
    path: Option<PathBuf>,
    /// Contents of the file at the last check, and the contents that were parsed last.
    seen: Option<Contents>,
    parsed: Option<Contents>,
}

/// Checks the file at the start of the process, and returns the warnings about its rules.
///
/// # Errors
/// Its name, with the line and the cause.
pub(crate) fn check_file(config: &Config) -> Result<Vec<String>, String> {
    let Some(path) = &config.limits.file else {
        return Ok(Vec::new());
    };
    let checked = parse(&read(path)).map(|rules| rules.warnings());
    checked.map_err(|why| format!("cannot use --limits-file {}: {why}", path.display()))
}

/// Reads the file, unless it is larger than `FILE_BYTES_MAX`.
#[expect(clippy::disallowed_methods, reason = "a flag names this file")]
fn read(path: &Path) -> Contents {
    let mut bytes = Vec::new();
    let len = std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    if len as u64 > FILE_BYTES_MAX {
        return Err("it is larger than 4 MiB".to_owned());
    }
    Ok(bytes)
}

fn parse(contents: &Contents) -> Result<Rules, String> {
    Rules::parse(&read_records(contents.as_ref()?, "limits")?)
}

impl Limits {
    /// Creates the limiter and loads the rules of the limits file. Starts the thread unless there is no such file and
    /// the quota guard is off.
    pub(crate) fn start(
        config: &Config,
        handles: &Handles,
        clock: Clock,
        workers: &Workers,
    ) -> io::Result<Self> {
        let options = &config.limits;
        let (wake, woken) = sync_channel(1);
        let mode = match options.guard {
            QuotaGuard::Off => GuardMode::Off,
            QuotaGuard::Warn => GuardMode::Warn,
            QuotaGuard::Enforce => GuardMode::Enforce,
        };
        let waker = wake.clone();
        let shared = Arc::new(Shared {
            limiter: Arc::new(Limiter::new(mode, move || _ = waker.try_send(()))),
            mode,
            names_prefixes: options.names_prefixes,
            clock,
            file: Mutex::new((Rules::default().digest(), false)),
            is_stopped: AtomicBool::new(false),
        });
        let path = options.file.clone();
        let mut worker = Worker {
            shared: shared.clone(),
            live: handles.live.clone(),
            view: handles.view.clone(),
            seen: path.as_deref().map(read),
            parsed: None,
            path,
        };
        worker.use_file();
        if mode != GuardMode::Off || worker.path.is_some() {
            workers.spawn(tasks::LIMITS, move || worker.run(&woken))?;
        }
        Ok(Self { shared, wake })
    }
}

impl Drop for Limits {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Release);
        // A full channel wakes the thread too.
        let _ = self.wake.try_send(());
    }
}

impl Worker {
    /// Reloads the file and updates the limiter's counts, until the member stops. Runs more often while keys change.
    fn run(&mut self, woken: &Receiver<()>) {
        let mut file_checked_at = Instant::now();
        let mut last_revision = 0;
        while !self.shared.is_stopped.load(Ordering::Acquire) {
            if file_checked_at.elapsed() >= tasks::LIMITS.period {
                file_checked_at = Instant::now();
                // A half-written file can be valid, so it is used only when two checks find the same contents.
                let contents = self.path.as_deref().map(read);
                let is_stable = contents == self.seen;
                self.seen = contents;
                if is_stable {
                    self.use_file();
                }
            }
            Stores::with(&self.live, |stores| self.maintain(stores));
            let revision = self.live.reader().current_revision();
            let is_idle = revision == last_revision;
            last_revision = revision;
            let pause = if is_idle {
                tasks::LIMITS.period
            } else {
                BUSY_INTERVAL
            };
            let _ = woken.recv_timeout(pause);
        }
    }

    /// Updates the counts. Lets the guard decide and logs the reached limits, unless the data is that of replayed history.
    fn maintain(&self, stores: Stores<'_>) {
        let limiter = &self.shared.limiter;
        if self.view.is_replaying() {
            return limiter.update_counts(stores);
        }
        let notices = limiter.maintain(self.shared.clock.now_ms(), stores);
        notices.iter().for_each(log);
    }

    /// Parses the contents that were read last, if they have changed, and gives their rules to the limiter. Invalid
    /// contents are logged, and leave the previous rules in place.
    fn use_file(&mut self) {
        if self.seen == self.parsed {
            return;
        }
        let (Some(contents), Some(path)) = (&self.seen, &self.path) else {
            return;
        };
        let file = path.display();
        match parse(contents) {
            Ok(rules) => {
                let digest = rules.digest();
                Stores::with(&self.live, |stores| {
                    self.shared.limiter.set_rules(stores, rules)
                });
                tracing::info!(%file, digest, "loaded the limits file");
                for warning in self.shared.limiter.warnings() {
                    tracing::warn!(%file, warning, "a rule in the limits file may not apply as intended");
                }
                *self.shared.file.lock() = (digest, false);
            }
            Err(error) => {
                tracing::warn!(%file, error, "rejected the limits file; the previous rules still apply");
                let (_, is_failing) = &mut *self.shared.file.lock();
                *is_failing = true;
            }
        }
        self.parsed.clone_from(&self.seen);
    }
}

fn log(notice: &Notice) {
    match notice {
        Notice::Reached(limited) => {
            let prefix = &limited.prefix;
            let rule = &limited.rule;
            let problem = limited.problem();
            tracing::warn!(
                prefix,
                rule,
                enforced = limited.is_enforced,
                problem,
                "a prefix is at its limit"
            );
        }
        Notice::NoDominantPrefix => {
            tracing::warn!("the database is near its quota, and no prefix stands out so far")
        }
        Notice::Released => tracing::info!("the database is no longer near its quota"),
    }
}

impl Shared {
    #[expect(clippy::cast_precision_loss, reason = "a ratio")]
    pub(crate) fn render_metrics(&self, text: &mut TextEncoder) {
        let (digest, is_failing) = self.file.lock().clone();
        let figures = self.limiter.figures(self.clock.now_ms());
        text.own_metric("quorate_limits_info")
            .labelled_sample(&[self.mode.name(), &digest], 1);
        text.own_metric("quorate_limits_file_failing")
            .sample(&[], is_failing.into());
        if figures.is_empty() {
            return;
        }
        text.own_metric("quorate_limit_reached_prefixes");
        for (rule, figure) in &figures {
            let mode = if figure.is_enforced {
                "enforce"
            } else {
                "warn"
            };
            let prefix = match &figure.prefix {
                // `quoratectl doctor` splits labels at quotes.
                Some(prefix) if self.names_prefixes => prefix.replace('"', r"\x22"),
                _ => String::new(),
            };
            text.labelled_sample(&[mode, &prefix, rule], figure.reached);
        }
        text.own_metric("quorate_limit_refused_writes_total");
        for (rule, figure) in &figures {
            text.labelled_sample(&[rule], figure.refused);
        }
        text.own_metric("quorate_limit_usage_ratio");
        for (rule, figure) in &figures {
            for resource in Resource::ALL {
                let limit = figure.limits.of(resource);
                if limit == 0 {
                    continue;
                }
                let ratio = figure.used.of(resource) as f64 / limit as f64;
                text.labelled_float_sample(&[resource.name(), rule], ratio);
            }
        }
    }
}
