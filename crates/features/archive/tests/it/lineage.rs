//! Tests of the choice among timelines. Names alone decide, so the objects have no content.
use std::sync::Arc;

use quorate_archive::{
    Archive, BaseName, Catalog, Checkpoint, Descent, Error, MemoryStore, Name, Note, Position,
    Scope, SegmentName, Target, Timeline, TimelineId,
};

const BUMP: i64 = 1_000_000_000;

struct Line {
    timeline: Timeline,
    store: Arc<MemoryStore>,
    family: TimelineId,
    end: Checkpoint,
}

impl Line {
    /// Founds a cluster in the first minute, which writes the revisions 2 to 4 in the next ones.
    fn production() -> Self {
        let mut line = Self::begin(&Arc::new(MemoryStore::new(1)), 7, 1, 1, None);
        (2..=4).for_each(|minute| line.write(minute));
        line
    }

    /// Begins a timeline with a cluster id, in a minute and at a revision. `from` is the source of a restore.
    fn begin(
        store: &Arc<MemoryStore>,
        cluster_id: u64,
        minute: u64,
        revision: i64,
        from: Option<(&Self, i64)>,
    ) -> Self {
        let id = TimelineId((minute * 60) << 32);
        let line = Self {
            timeline: Timeline { cluster_id, id },
            store: store.clone(),
            family: from.map_or(id, |(parent, _)| parent.family),
            end: Checkpoint {
                position: Position {
                    index: 5,
                    hash: id.0,
                },
                anchor: 5,
                revision,
                time_ms: minute * 60_000,
            },
        };
        line.note(Note::Descent(Descent {
            family: line.family,
            parent: from.map(|(parent, revision)| (parent.timeline.id, revision)),
            origin_revision: revision,
            branch: 0,
        }));
        line.put(Name::Base(BaseName {
            end: line.end,
            previous: 0,
            log_end: 0,
            is_encrypted: false,
        }));
        line
    }

    /// Restores a revision into a cluster with another id.
    fn restore(&self, revision: i64, minute: u64) -> Self {
        let cluster_id = self.timeline.cluster_id + 1;
        let bumped = self.end.revision + BUMP;
        Self::begin(
            &self.store,
            cluster_id,
            minute,
            bumped,
            Some((self, revision)),
        )
    }

    fn put(&self, name: Name) {
        self.store
            .objects()
            .insert(self.timeline.path(name), "x".into());
    }

    fn note(&self, note: Note) {
        self.put(Name::Note(note));
    }

    fn write(&mut self, minute: u64) {
        self.note(Note::Written(minute * 60_000));
        self.expire_lease(minute);
    }

    fn expire_lease(&mut self, minute: u64) {
        let from = self.end.position;
        self.end.position.index += 1;
        self.end.revision += 1;
        self.end.time_ms = minute * 60_000;
        self.put(Name::Segment(SegmentName {
            from,
            end: self.end,
            is_encrypted: false,
        }));
    }

    /// Replaces all bases and segments by a base at the end, as the retention does.
    fn expire_objects(&self) {
        let is_expired = |path: &String| {
            path.contains(&self.timeline.id.to_string())
                && (path.ends_with(".db.zst") || path.contains("/log/"))
        };
        self.store.objects().retain(|path, _| !is_expired(path));
        self.put(Name::Base(BaseName {
            end: self.end,
            previous: 0,
            log_end: 0,
            is_encrypted: false,
        }));
    }

    fn stop(&self) {
        self.note(Note::Stopped(self.end.position.index));
    }

    /// Fails unless the newest moment is in this timeline, or is unclear.
    #[track_caller]
    fn expect_newest(&self, expected: Option<&Self>) {
        let archive = Archive::new(self.store.clone(), None);
        let catalog = Catalog::load(&archive).unwrap();
        let found = match catalog.plan(&archive, Target::Latest, Scope::default()) {
            Err(Error::Ambiguous(_)) => None,
            plan => Some(plan.unwrap().chain.timeline),
        };
        assert_eq!(found, expected.map(|line| line.timeline));
    }
}

#[test]
fn restore_of_the_end_is_the_newest_again_and_again() {
    let production = Line::production();
    let mut first = production.restore(4, 5);
    production.expect_newest(Some(&first));
    first.write(6);
    let second = first.restore(first.end.revision, 7);
    production.expect_newest(Some(&second));
}

#[test]
fn restore_of_an_earlier_moment_needs_writes_and_the_end_of_the_abandoned_one() {
    for is_stopped in [true, false] {
        let production = Line::production();
        is_stopped.then(|| production.stop());
        let mut restored = production.restore(2, 5);
        production.expect_newest(None);
        restored.write(6);
        production.expect_newest(is_stopped.then_some(&restored));
        restored.write(21);
        production.expect_newest(Some(&restored));
    }
}

#[test]
fn trial_of_a_running_cluster_is_never_the_newest() {
    for revision in [2, 4] {
        let mut production = Line::production();
        let mut trial = production.restore(revision, 5);
        production.note(Note::Seen(trial.timeline.id));
        production.expect_newest(Some(&production));
        trial.write(30);
        production.expect_newest(None);
        trial.stop();
        production.write(31);
        production.expect_newest(Some(&production));
    }
}

#[test]
fn later_write_of_the_source_outweighs_a_trial_that_it_has_not_seen() {
    let mut production = Line::production();
    production.restore(4, 5);
    production.write(6);
    production.expect_newest(Some(&production));
}

#[test]
fn time_between_two_timelines_is_not_taken_from_a_fork_that_had_ended_before() {
    let mut production = Line::production();
    let mut fork = production.restore(2, 5);
    fork.write(6);
    // With a base at its end, no segment is read for the time.
    fork.put(Name::Base(BaseName {
        end: fork.end,
        previous: 5,
        log_end: fork.end.position.index,
        is_encrypted: false,
    }));
    production.note(Note::Seen(fork.timeline.id));
    production.write(8);
    production.restore(production.end.revision, 10).write(11);

    let archive = Archive::new(production.store.clone(), None);
    let catalog = Catalog::load(&archive).unwrap();
    let refusal = catalog.plan(&archive, Target::Time(9 * 60_000), Scope::default());
    let both = [&production, &fork].map(|line| line.timeline.id.to_string());
    assert!(
        matches!(&refusal, Err(Error::Ambiguous(named)) if *named == both),
        "{refusal:?}"
    );
}

#[test]
fn time_in_a_gap_is_not_taken_from_a_trial_with_writes() {
    let mut production = Line::production();
    let mut trial = production.restore(4, 5);
    production.note(Note::Seen(trial.timeline.id));
    trial.write(7);
    // The segments after the fourth minute are lost.
    production.end.position.index += 9;
    production.end.revision = 13;
    production.end.time_ms = 9 * 60_000;
    production.put(Name::Base(BaseName {
        end: production.end,
        previous: 5,
        log_end: 0,
        is_encrypted: false,
    }));

    let archive = Archive::new(production.store.clone(), None);
    let catalog = Catalog::load(&archive).unwrap();
    let refusal = catalog.plan(&archive, Target::Time(8 * 60_000), Scope::default());
    assert!(matches!(refusal, Err(Error::Ambiguous(_))), "{refusal:?}");
}

#[test]
fn cluster_that_was_founded_empty_replaces_nothing() {
    let production = Line::production();
    production.stop();
    let mut empty = Line::begin(&production.store, 7, 5, 1, None);
    production.expect_newest(Some(&production));
    (6..30).for_each(|minute| empty.write(minute));
    production.expect_newest(None);
}

#[test]
fn lease_that_expires_makes_no_timeline_replace_another() {
    let mut production = Line::production();
    production.stop();
    let mut restored = production.restore(2, 5);
    restored.expire_lease(30);
    production.expect_newest(None);
    restored.write(31);
    restored.stop();
    production.expire_lease(32);
    production.expect_newest(None);
}

#[test]
fn cluster_that_was_founded_again_does_not_get_the_revisions_of_the_earlier_one() {
    let production = Line::production();
    Line::begin(&production.store, 7, 9, 10, None).write(10);
    let archive = Archive::new(production.store.clone(), None);
    let scope = Scope {
        cluster_id: Some(7),
        ..Scope::default()
    };
    let catalog = Catalog::load(&archive).unwrap();
    assert!(matches!(
        catalog.plan(&archive, Target::Revision(3), scope),
        Err(Error::NotCovered)
    ));
}

#[test]
fn revision_that_has_expired_is_not_taken_from_an_unrelated_cluster() {
    let mut production = Line::production();
    let mut stray = Line::begin(&production.store, 7, 5, 1, None);
    (6..9).for_each(|minute| stray.write(minute));
    production.expire_objects();
    production.write(10);
    let archive = Archive::new(production.store.clone(), None);
    let catalog = Catalog::load(&archive).unwrap();
    let refusal = catalog.plan(&archive, Target::Revision(3), Scope::default());
    assert!(matches!(refusal, Err(Error::Ambiguous(_))), "{refusal:?}");
    let selector = Some(stray.timeline.id.to_string().parse().unwrap());
    let scope = Scope {
        selector,
        ..Scope::default()
    };
    assert!(catalog.plan(&archive, Target::Revision(3), scope).is_ok());
}

#[test]
fn revision_of_a_later_timeline_counts_unless_that_may_be_the_same_cluster() {
    for (cluster_id, writes, is_doubtful) in [(8, 5, true), (7, 2, true), (7, 5, false)] {
        let earlier = Line::production();
        let mut later = Line::begin(&earlier.store, cluster_id, 5, 1, None);
        (6..6 + writes).for_each(|minute| later.write(minute));
        later.expire_objects();
        let archive = Archive::new(earlier.store.clone(), None);
        let catalog = Catalog::load(&archive).unwrap();
        match catalog.plan(&archive, Target::Revision(2), Scope::default()) {
            Ok(plan) if !is_doubtful => assert!(plan.chain.timeline == earlier.timeline),
            Err(Error::Ambiguous(_)) if is_doubtful => {}
            other => panic!("cluster {cluster_id} with {writes} writes: {other:?}"),
        }
    }
}
