//! An archive as the commands use it: opened by the flags, and read on a thread of its own.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_archive::{
    Archive, BaseName, Catalog, Chain, Error, Fault, Plan, Replay, ReplayOptions, Scanned, Scope,
    Selector, Stage, Target, TimelineCatalog,
};
use quorate_bucket::Settings;
use quorate_core::{ApplyError, humanized};
use quorate_disk::{Disk, NoSyncDisk, RealDisk};
use quorate_go_std::strconv::parse_bool;
use quorate_insight::doctor::AFTER_RESTORE;
use quorate_proto::TXN_STACK_BYTES;
use tempfile::TempDir;

use super::{listing, moment};
use crate::cli::flags::{Flag, Flags};
use crate::failure::{Failure, Outcome};
use crate::shared::flags::{
    BACKUP_CA_FILE, BACKUP_ENDPOINT, BACKUP_INSTANCE_CREDENTIALS, BACKUP_KEY_FILE, BACKUP_PROXY,
    BACKUP_REGION, BACKUP_URL, BACKUP_VIRTUAL_HOSTED, SKIP_DIGEST_CHECK, TIMELINE, URL,
};
use crate::shared::interrupt::Interrupt;
use crate::terminal::{print_error, show_progress};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// An archive with its catalog.
pub(crate) struct Opened {
    pub(super) archive: Archive,
    pub(crate) catalog: Catalog,
    pub(super) selector: Option<Selector>,
    checks_digests: bool,
    disk: Arc<dyn Disk>,
}

/// The flags that lead to an archive.
#[derive(Clone)]
pub(crate) struct Location {
    settings: Settings,
    selector: Option<Selector>,
    checks_digests: bool,
}

impl Location {
    /// Reads the archive flags. A flag that is not given falls back to the server's `ETCD_BACKUP_*` variable. Returns `None`
    /// if there is no URL.
    pub(crate) fn of(flags: &Flags) -> Outcome<Option<Self>> {
        let variable =
            |name: &str| std::env::var(format!("ETCD_BACKUP_{name}")).unwrap_or_default();
        let text = |flag: &Flag<String>, name: &str| match flags.is_given(flag) {
            true => flags.get(flag),
            false => variable(name),
        };
        let is_on = |flag: &Flag<bool>, name: &str| match flags.is_given(flag) {
            true => flags.get(flag),
            false => parse_bool(variable(name).as_bytes()) == Ok(true),
        };
        let has_both_urls = flags.is_given(&URL) && flags.is_given(&BACKUP_URL);
        if has_both_urls && flags.bytes(&URL) != flags.bytes(&BACKUP_URL) {
            return Err(Failure::bad_args(
                "--url and --backup-url refer to different archives",
            ));
        }
        let url = if flags.is_given(&URL) {
            flags.get(&URL)
        } else {
            text(&BACKUP_URL, "URL")
        };
        let settings = Settings {
            url,
            endpoint: text(&BACKUP_ENDPOINT, "ENDPOINT"),
            region: text(&BACKUP_REGION, "REGION"),
            ca_file: text(&BACKUP_CA_FILE, "CA_FILE").into(),
            proxy: text(&BACKUP_PROXY, "PROXY"),
            key_file: text(&BACKUP_KEY_FILE, "KEY_FILE").into(),
            instance_credentials: is_on(&BACKUP_INSTANCE_CREDENTIALS, "INSTANCE_CREDENTIALS"),
            virtual_hosted: is_on(&BACKUP_VIRTUAL_HOSTED, "VIRTUAL_HOSTED"),
            kms_key: String::new(),
            // Failed requests to the bucket are retried for minutes.
            is_patient: true,
        };
        let selector = if flags.is_given(&TIMELINE) {
            let invalid = |()| Failure::bad_args("--timeline must be an ID shown by `backup list`");
            Some(flags.get(&TIMELINE).parse().map_err(invalid)?)
        } else {
            None
        };
        if settings.url.is_empty() {
            return Ok(None);
        }
        Ok(Some(Self {
            settings,
            selector,
            checks_digests: !flags.get(&SKIP_DIGEST_CHECK),
        }))
    }

    /// Opens the archive and loads its catalog, then runs `work` with it. All of this blocks, so it runs on a separate
    /// thread.
    pub(crate) async fn read<T: Send + 'static>(
        self,
        work: impl FnOnce(&Opened) -> Outcome<T> + Send + 'static,
    ) -> Outcome<T> {
        on_thread(move || work(&self.open()?)).await
    }

    /// Opens the archive and loads its catalog. Fails if it has no timeline.
    pub(crate) fn open(self) -> Outcome<Opened> {
        let opened = self.settings.open(&|name| std::env::var(name).ok());
        let (archive, _) = opened.map_err(|error| Failure::bad_args(error.to_string()))?;
        show_progress("listing the archive");
        let catalog = Catalog::load(&archive).map_err(failure)?;
        show_progress("");
        if catalog.timelines.is_empty() {
            return Err(Failure::error(format!(
                "no archive found at {}",
                self.settings.url
            )));
        }
        Ok(Opened {
            archive,
            catalog,
            selector: self.selector,
            checks_digests: self.checks_digests,
            // A replay writes only temporary files, which need no sync.
            disk: Arc::new(NoSyncDisk(Arc::new(RealDisk))),
        })
    }
}

impl Opened {
    /// Plans a restore to `target`, from the timeline of `--timeline` if it is given, or else from those of `cluster_id`.
    ///
    /// If another choice of flags could succeed, prints the restorable ranges and may add a hint to the error.
    pub(crate) fn plan(&self, target: Target, cluster_id: Option<u64>) -> Outcome<Plan<'_>> {
        let selector = self.selector;
        let cluster_id = cluster_id.filter(|_| selector.is_none());
        let scope = Scope {
            selector,
            cluster_id,
            now_ms: u64::try_from(jiff::Timestamp::now().as_millisecond()).ok(),
        };
        let error = match self.catalog.plan(&self.archive, target, scope) {
            Ok(plan) => return Ok(plan),
            Err(error) => error,
        };
        let is_in_other_cluster = || {
            let all_clusters = Scope {
                cluster_id: None,
                ..scope
            };
            let plan = self.catalog.plan(&self.archive, target, all_clusters);
            !matches!(plan, Err(Error::NotCovered))
        };
        let hint = match error {
            Error::Ambiguous(_) => "; choose one with --timeline",
            Error::MissingEntries { .. } => "; choose an earlier revision with --to-revision",
            Error::TimeUnknown { .. } => "; choose one with --to-revision",
            Error::NotCovered if is_in_other_cluster() => {
                " for this cluster; select another cluster's timeline with --timeline"
            }
            Error::NotCovered | Error::NoTimeline(_) => "",
            error => return Err(failure(error)),
        };
        print_error(String::from_utf8_lossy(&listing::table(self)?).trim_end());
        Err(Failure::error(format!("{error}{hint}")))
    }

    /// Returns the timeline of `--timeline`, or else the newest one of a cluster, with its chains. The oldest is first.
    pub(crate) fn newest_chains(
        &self,
        cluster_id: u64,
    ) -> Outcome<(&TimelineCatalog, Vec<&Chain>)> {
        let scope = Scope {
            selector: self.selector,
            cluster_id: self.selector.is_none().then_some(cluster_id),
            now_ms: None,
        };
        let timeline = match self.catalog.plan(&self.archive, Target::Latest, scope) {
            // Its end cannot be restored, but its earlier parts can be read.
            Err(error @ (Error::MissingEntries { .. } | Error::Object { .. })) => {
                let is_wanted = |chain: &&Chain| match self.selector {
                    Some(selector) => selector.timeline == chain.timeline.id,
                    None => self.catalog.is_of(chain, cluster_id),
                };
                let chains = self.catalog.timelines.iter().flat_map(|all| &all.chains);
                let newest = chains
                    .filter(is_wanted)
                    .max_by_key(|chain| chain.timeline.id);
                newest.ok_or_else(|| failure(error))?.timeline
            }
            Err(_) => self.plan(Target::Latest, Some(cluster_id))?.chain.timeline,
            Ok(plan) => plan.chain.timeline,
        };
        let mut catalogs = self.catalog.timelines.iter();
        let catalog = catalogs.find(|catalog| catalog.timeline == timeline);
        let catalog = catalog.expect("a chain is in its timeline");
        Ok((catalog, catalog.branches(&self.archive).map_err(failure)?))
    }

    /// Ends a check of the archive. Fails if it found any `problems`, or if `backup restore` would fail with the same flags.
    pub(super) fn conclude(&self, problems: usize) -> Outcome {
        let scope = Scope {
            selector: self.selector,
            ..Scope::default()
        };
        let mut reasons = Vec::new();
        if problems > 0 {
            reasons.push(format!("problems in the archive: {problems}"));
        }
        match self.catalog.check_restorable(&self.archive, scope) {
            Ok(skipped) => {
                for error in skipped {
                    print_error(&format!("Warning: {error}; a restore uses other objects"));
                }
            }
            Err(error) => {
                let hint = match error {
                    Error::Ambiguous(_) => {
                        format!(
                            "; run `quoratectl doctor` to see which one the running cluster uses; {AFTER_RESTORE}"
                        )
                    }
                    _ => String::new(),
                };
                reasons.push(format!(
                    "the latest state cannot be restored: {error}{hint}"
                ));
            }
        }
        if !reasons.is_empty() {
            return Err(Failure::error(reasons.join("; ")));
        }
        Ok(())
    }

    /// Replays the archive as `plan` says, with temporary files in `dir`, and returns the resulting state. Prints a
    /// warning for each damaged object that it avoided, and if the base snapshot comes from a member that had diverged.
    pub(crate) fn replay(&self, plan: &Plan<'_>, dir: &Path) -> Outcome<Replay> {
        let progress = progress();
        let replay = Replay::run(&self.archive, plan, self.options(dir, &progress));
        show_progress("");
        let replay = replay.map_err(failure)?;
        for error in &replay.skipped {
            print_error(&format!("Warning: {error}; other objects were used"));
        }
        if replay.is_suspect() {
            print_error(&format!("Warning: the base snapshot {}", Fault::Suspect));
        }
        Ok(replay)
    }

    /// Calls `visit` after each revision of a chain from one of its bases on, with temporary files in `dir`. Returns the last one.
    pub(crate) fn scan(
        &self,
        chain: &Chain,
        base: BaseName,
        dir: &Path,
        visit: &mut dyn FnMut(Scanned<'_>) -> ControlFlow<()>,
    ) -> Outcome<i64> {
        let progress = progress();
        let options = self.options(dir, &progress);
        quorate_archive::scan(&self.archive, chain, base, options, visit).map_err(failure)
    }

    /// Returns the options of a replay that has its temporary files in `dir` and is never canceled.
    pub(super) fn options<'a>(
        &'a self,
        dir: &'a Path,
        on_progress: &'a dyn Fn(Stage),
    ) -> ReplayOptions<'a> {
        ReplayOptions {
            disk: &self.disk,
            dir,
            checks_digests: self.checks_digests,
            on_progress,
            goes_on: &|| true,
        }
    }
}

/// Returns the line that says which revision the time of `--to-time` resolved to.
pub(crate) fn describe_resolved_time(time_ms: u64, revision: i64, applied_ms: u64) -> String {
    let time = moment::format_with_zone(time_ms);
    let applied = moment::format(applied_ms);
    format!("{time} is revision {revision}; the last entry before it was applied at {applied}\n")
}

/// Returns a function that shows progress on a terminal, at most once per [`PROGRESS_INTERVAL`].
pub(super) fn progress() -> impl Fn(Stage) {
    let last_shown: Cell<Option<Instant>> = Cell::new(None);
    move |stage| {
        let is_too_soon = last_shown
            .get()
            .is_some_and(|at| at.elapsed() < PROGRESS_INTERVAL);
        // `Stage::Load` has no counter and may not be reported again, so it is always shown.
        if is_too_soon && stage != Stage::Load {
            return;
        }
        last_shown.set(Some(Instant::now()));
        show_progress(&match stage {
            Stage::Download(bytes) => format!("reading a base snapshot: {}", humanized(bytes)),
            Stage::Load => "loading the base snapshot".to_owned(),
            Stage::Apply(revision) => format!("replaying: revision {revision}"),
            Stage::Write(done, total) => {
                format!("writing: {} of {}", humanized(done), humanized(total))
            }
        });
    }
}

/// Creates a private directory in `parent`, which is removed when it is dropped.
pub(crate) fn temp_dir(parent: &Path) -> Outcome<TempDir> {
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let dir = tempfile::Builder::new()
        .prefix(".quorate-")
        .permissions(mode)
        .tempdir_in(parent);
    dir.map_err(|e| Failure::error(format!("cannot write in {}: {e}", parent.display())))
}

/// Runs `work` on a new thread, whose stack is large enough to apply nested transactions. Clears the progress line
/// afterwards.
pub(crate) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Outcome<T> + Send + 'static,
) -> Outcome<T> {
    let (sender, result) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().stack_size(TXN_STACK_BYTES);
    thread
        .spawn(move || sender.send(work()).is_ok())
        .map_err(|error| Failure::error(error.to_string()))?;
    let result = result.await;
    show_progress("");
    result.map_err(|_| Failure::error("the backup reader failed"))?
}

/// Runs `work` until it ends or a signal arrives, so that temporary files are removed in both cases.
pub(crate) async fn until_signal<T>(work: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    let mut interrupt = Interrupt::unless_ignored()?;
    tokio::select! {
        result = work => result,
        () = interrupt.wait() => Err(Failure::error("interrupted")),
    }
}

/// Converts an archive error, with a hint at `--skip-digest-check` where that flag would help.
#[expect(clippy::needless_pass_by_value, reason = "it is for `map_err`")]
pub(super) fn failure(error: Error) -> Failure {
    let hint = match &error {
        Error::Replay {
            source: ApplyError::Diverged { .. },
            ..
        }
        | Error::Object {
            fault: Fault::Suspect,
            ..
        } => {
            "; use --skip-digest-check to continue, but the restored data may differ from the original"
        }
        _ => "",
    };
    Failure::error(format!("{error}{hint}"))
}
