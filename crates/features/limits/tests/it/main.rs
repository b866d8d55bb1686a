//! Tests of a limiter in front of real stores.
#![expect(clippy::unwrap_used, reason = "a test ends where something is wrong")]

mod guard;
mod rules;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_backend::Backend;
use quorate_core::{Applier, ApplySettings, Quota, Request, StoreHandles};
use quorate_disk::SimDisk;
use quorate_insight::limits::Limited;
use quorate_limits::{Denial, GuardMode, Limiter, Rules, Stores, Ticket};
use quorate_proto::etcdserverpb as pb;

const QUOTA_BYTES: i64 = 10_000_000;

struct Member {
    applier: Applier,
    handles: StoreHandles,
    limiter: Limiter,
    is_woken: Arc<AtomicBool>,
    now_ms: u64,
}

fn put(key: &str, bytes: usize) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: vec![0; bytes].into(),
        ..Default::default()
    }
}

impl Member {
    /// Creates a member with rules, in each of which blanks separate the fields.
    fn new(mode: GuardMode, rules: &[&str]) -> Self {
        let backend = Backend::open(
            Arc::new(SimDisk::new(1)),
            Path::new("/db"),
            Default::default(),
        )
        .unwrap();
        let settings = ApplySettings {
            min_ttl_s: 2,
            lease_checkpoint: false,
            max_learners: 1,
        };
        let applier = Applier::open(backend.clone(), settings).unwrap();
        let reader = applier.stores().kv.reader();
        let quota = Quota::new(backend.clone(), QUOTA_BYTES);
        let mut member = Self {
            applier,
            handles: StoreHandles {
                reader,
                backend,
                quota,
            },
            limiter: Limiter::new(mode, || {}),
            is_woken: Arc::default(),
            now_ms: 0,
        };
        member.restart(mode);
        member.set_rules(rules);
        member
    }

    /// Replaces the limiter with one that has no rules.
    fn restart(&mut self, mode: GuardMode) {
        let is_woken = self.is_woken.clone();
        self.limiter = Limiter::new(mode, move || is_woken.store(true, Ordering::Relaxed));
        self.maintain();
    }

    fn set_rules(&self, rules: &[&str]) {
        let field = |field: &str| {
            field
                .split_once('=')
                .map(|(name, value)| (1, name.to_owned(), value.to_owned()))
        };
        let records = Vec::from_iter(
            rules
                .iter()
                .map(|rule| rule.split(' ').filter_map(field).collect()),
        );
        self.limiter
            .set_rules(self.stores(), Rules::parse(&records).unwrap());
    }

    fn stores(&self) -> Stores<'_> {
        Stores {
            generation: 0,
            handles: &self.handles,
        }
    }

    fn maintain(&self) {
        self.limiter.maintain(self.now_ms, self.stores());
    }

    fn admit(&self, request: &Request) -> Result<Ticket, Denial> {
        self.limiter
            .admit(self.now_ms, self.stores(), request, true, || true)
    }

    /// Admits and applies a request. Returns the text of a refusal.
    fn write(&mut self, request: &Request) -> Result<(), String> {
        let mut admitted = self.admit(request);
        if self.is_woken.swap(false, Ordering::Relaxed) {
            self.maintain();
        }
        if matches!(admitted, Err(Denial::Undecided)) {
            admitted = self.admit(request);
        }
        let _ticket = admitted.map_err(|denial| format!("{denial:?}"))?;
        self.applier
            .apply_request(request)
            .unwrap()
            .unwrap()
            .unwrap();
        Ok(())
    }

    fn put(&mut self, key: &str, bytes: usize) -> Result<(), String> {
        self.write(&Request::Put(put(key, bytes)))
    }

    fn delete(&mut self, prefix: &str) {
        let key = prefix.to_owned().into();
        let range_end = format!("{prefix}~").into();
        self.write(&Request::DeleteRange(pb::DeleteRangeRequest {
            key,
            range_end,
            prev_kv: false,
        }))
        .unwrap();
    }

    fn compact(&mut self) {
        self.compact_at(self.handles.reader.current_revision());
    }

    fn compact_at(&mut self, revision: i64) {
        self.maintain();
        self.write(&Request::Compaction(pb::CompactionRequest {
            revision,
            physical: true,
        }))
        .unwrap();
        self.applier.flush().unwrap();
        self.maintain();
    }

    fn report(&self) -> Vec<Limited> {
        self.limiter.report(self.now_ms, self.stores(), b"")
    }
}
