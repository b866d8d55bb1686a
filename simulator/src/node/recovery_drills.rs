//! Disaster recovery drills. The data of one member is started as a new cluster with `--force-new-cluster`, or restored from a
//! backup. Both use a separate disk and must have the same data as the member.
use std::io::Read as _;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_core::{
    BboltEncoder, ImageHash, InitialMember, Member, RestoreConfig, Sequential, Settings,
    restore_backup,
};
use quorate_disk::{CrashPolicy, Disk, SimDisk};
use quorate_mvcc::Reader;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_server::bootstrap::{self, Opened, Start};

use super::{Machine, peer_url, run_jobs};

/// Number of ticks within which the only member must serve.
const TICKS_MAX: u64 = 200;
/// Path of a backup on its disk, and the data directory that is restored from it.
const BACKUP: &str = "/backup.db";
const RESTORED_DIR: &str = "/restored";
/// Number by which a restored store may raise its revision.
pub(crate) const REVISION_BUMP: u64 = 1_000;

impl Machine {
    /// Starts a copy of the disk as the only member of its cluster. Compares its data with that of the member, at a revision.
    ///
    /// # Errors
    /// The first difference, or the reason why the copy does not serve.
    pub(crate) fn check_force_new_cluster(
        &mut self,
        now_ms: u64,
        revision: i64,
    ) -> Result<(), String> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.crash(&CrashPolicy::KeepAll));
        let options = bootstrap::Options {
            alone: true,
            ..self.bootstrap_options(&disk)
        };
        let opened = bootstrap::open(&disk, &options).map_err(|e| e.to_string())?;
        let copy = self.run_until_leader(opened, now_ms)?;
        let members: Vec<u64> = copy.stores().cluster.members().map(|m| m.id).collect();
        if members != [self.member_id.0] {
            return Err(format!("its members are {members:x?}"));
        }
        self.compare_stores(&copy, revision, 0)?;
        let own = self.reader()?;
        let other = copy.current_stores().reader();
        let hash = |reader: &Reader| reader.hash_kv(revision).map_err(|e| e.to_string());
        let own = hash(&own)?;
        let other = hash(&other)?;
        if own.compact_revision == other.compact_revision && own.hash != other.hash {
            return Err(format!("it hashes to {other:?}, not {own:?}"));
        }
        Ok(())
    }

    /// Restores a backup as a cluster with one member, on a separate disk. Compares its data with that of the member, at a
    /// revision. `bump` raises the revisions of the restored store.
    ///
    /// # Errors
    /// The first difference, or the reason why the backup cannot be restored or does not serve.
    pub(crate) fn check_restored_backup(
        &mut self,
        now_ms: u64,
        revision: i64,
        bump: Option<u64>,
    ) -> Result<(), String> {
        let opened = self.open_backup(now_ms, self.save_backup()?, bump)?;
        // A store with raised revisions can only be read at its newest revision. A lease may also have expired since the members
        // agreed on `revision`.
        let revision = match bump {
            Some(_) => self.reader()?.current_revision(),
            None => revision,
        };
        let copy = self.run_until_leader(opened, now_ms)?;
        self.compare_stores(
            &copy,
            revision,
            i64::try_from(bump.unwrap_or(0)).unwrap_or(0),
        )
    }

    /// Restores a backup as a cluster with one member, on a separate disk, and opens its data.
    ///
    /// # Errors
    /// The reason why the backup cannot be restored or opened.
    pub(crate) fn open_backup(
        &self,
        now_ms: u64,
        backup: Vec<u8>,
        bump: Option<u64>,
    ) -> Result<Opened, String> {
        let disk = SimDisk::new(now_ms);
        disk.poke(&PathBuf::from(BACKUP), backup)
            .map_err(|e| e.to_string())?;
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let name = format!("m{}", self.number);
        let restore = RestoreConfig {
            backup: PathBuf::from(BACKUP),
            data_dir: PathBuf::from(RESTORED_DIR),
            name: name.clone(),
            members: vec![InitialMember {
                name,
                peer_urls: vec![peer_url(self.number)],
            }],
            token: "restored".to_owned(),
            bump_revision: bump,
            log: self.limits.wal_options(),
            ..RestoreConfig::default()
        };
        let restored =
            restore_backup(&disk, &restore, &mut Sequential).map_err(|e| e.to_string())?;
        let options = bootstrap::Options {
            data_dir: PathBuf::from(RESTORED_DIR),
            start: Start::Restart,
            ..self.bootstrap_options(&disk)
        };
        let opened = bootstrap::open(&disk, &options).map_err(|e| e.to_string())?;
        if opened.member_id != restored.member_id || opened.cluster_id != restored.cluster_id {
            return Err("it is another member than was restored".to_owned());
        }
        Ok(opened)
    }

    /// Returns the snapshot that a client would receive from this member, with its hash.
    pub(crate) fn save_backup(&self) -> Result<Vec<u8>, String> {
        let member = self.member().ok_or("it does not run")?;
        let state = member.stores().backend.read().map_err(|e| e.to_string())?;
        let mut stream = BboltEncoder::open(state).map_err(|e| e.to_string())?;
        let mut bytes = Vec::new();
        let mut hash = ImageHash::default();
        stream.read_to_end(&mut bytes).map_err(|e| e.to_string())?;
        hash.update(&bytes);
        bytes.extend_from_slice(&hash.finish());
        Ok(bytes)
    }

    /// Runs the only member of a cluster until it serves.
    fn run_until_leader(&mut self, opened: Opened, now_ms: u64) -> Result<Member, String> {
        let Opened {
            mut wal,
            log,
            stores,
            lock: _lock,
            member_id,
            cluster_id,
            ..
        } = opened;
        let settings = Settings {
            member_id,
            cluster_id,
            is_new_history: true,
            ..self.settings(now_ms)
        };
        let tick_ms = settings.tick_ms;
        let mut own_ms = self.clock.at(now_ms);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut member = Member::start(settings, log, stores, &logger, own_ms)
            .map_err(|e| format!("cannot start raft: {e}"))?;
        for _ in 0..TICKS_MAX {
            own_ms += tick_ms;
            member.handle_time(own_ms);
            member.handle_tick(own_ms);
            loop {
                // This member has no peers, clients or feeds.
                let output = member.take_output();
                if let Some(why) = output.fatal {
                    return Err(why);
                }
                let had_job = run_jobs(&mut member, output.long_write, output.list_job);
                if !output.persist.is_empty() {
                    let synced = wal.append(&output.persist).map_err(|e| e.to_string())?;
                    member.handle_synced(&synced);
                } else if !had_job {
                    break;
                }
            }
            if member.leads() && member.status().reads_are_linearizable() {
                return Ok(member);
            }
        }
        Err(format!("it does not serve within {TICKS_MAX} ticks"))
    }

    fn reader(&self) -> Result<Reader, String> {
        let running = self.running.as_ref().ok_or("it does not run")?;
        Ok(running.current_stores.reader())
    }

    /// Compares the keys at a revision, the users and the roles with those of a copy. The revisions of the copy are higher by
    /// `bump`.
    fn compare_stores(&self, copy: &Member, revision: i64, bump: i64) -> Result<(), String> {
        let member = self.member().ok_or("it does not run")?;
        let pairs = |reader: &Reader, revision: i64| {
            let everything = RangeRequest {
                key: "\0".into(),
                range_end: "\0".into(),
                revision,
                ..RangeRequest::default()
            };
            let range = reader.range(&everything);
            range
                .map(|r| r.kvs)
                .map_err(|e| format!("cannot read revision {revision}: {e}"))
        };
        let own = pairs(&self.reader()?, revision)?;
        // etcdutl counts the revisions of a backup without any revision from 0, though an empty store is at revision 1.
        let base = if revision == 1 && bump > 0 {
            0
        } else {
            revision
        };
        let other = pairs(&copy.current_stores().reader(), base + bump)?;
        if own != other {
            return Err(format!("it holds {other:?} at {revision}, not {own:?}"));
        }
        let users = |member: &Member| {
            let auth = &member.stores().auth;
            (
                auth.is_enabled(),
                auth.revision(),
                auth.user_list(),
                auth.role_list(),
            )
        };
        if users(member) != users(copy) {
            return Err(format!(
                "its users are {:?}, not {:?}",
                users(copy),
                users(member)
            ));
        }
        Ok(())
    }

    /// Returns true if the member considers itself a voter.
    pub(crate) fn is_voter(&self) -> bool {
        let own = self.member_id;
        let is_it =
            |m: &quorate_proto::etcdserverpb::Member| MemberId(m.id) == own && !m.is_learner;
        self.member()
            .is_some_and(|member| member.status().members().iter().any(is_it))
    }
}
