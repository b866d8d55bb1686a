//! Random mistakes, undone while the store refuses writes, other clients write, and the undo is killed.
use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_insight::acts::Change;
use quorate_kubernetes::Identity;
use quorate_proto::mvccpb::KeyValue;
use quorate_random::SplitMix64;
use quorate_undo::{Decision, Options};

use crate::memory::{Data, Fault, Keys, Memory, replay};
use crate::run::{Told, Undo};

const OBJECTS: &str = "/registry/configmaps/n/";

/// A mistake, and the command that undoes it.
struct Case {
    memory: Memory,
    undo: Undo,
    /// Number of the keys of each kind.
    keys: u64,
    /// Last revision of the mistake.
    end: i64,
}

/// Changes a plain key, a lock or an object. No value is written twice.
fn write(data: &mut Data, random: &mut SplitMix64, keys: u64) {
    let prefix = *random.pick(&["/app/", "/app/", "/locks/", OBJECTS]);
    let key = format!("{prefix}{}", random.below(keys));
    let unique = data.revision;
    if random.one_in(3) {
        return data.delete(&key);
    }
    match prefix {
        OBJECTS => {
            let present = data
                .keys
                .get(key.as_bytes())
                .and_then(|kv| Identity::of(&kv.value));
            let uid = present.map_or(unique.to_string(), |identity| identity.uid);
            data.put(
                &key,
                format!(r#"{{"metadata":{{"uid":"{uid}"}},"data":{unique}}}"#),
                0,
            );
        }
        "/locks/" => data.put(&key, unique.to_string(), *random.pick(&[-1, 1, 2])),
        _ => data.put(&key, unique.to_string(), 0),
    }
}

fn value(kv: Option<&KeyValue>) -> Option<&Bytes> {
    kv.map(|kv| &kv.value)
}

impl Case {
    fn new(seed: u64) -> Self {
        let random = &mut SplitMix64::new(seed);
        let keys = *random.pick(&[2, 6, 6, 20, 200]);
        let mut data = Data::default();
        let mut write_some = |data: &mut Data, count| {
            (0..count).for_each(|_| write(data, random, keys));
            data.revision
        };
        let target = write_some(&mut data, 6 * keys);
        let end = write_some(&mut data, 3 * keys);
        write_some(&mut data, keys / 2);
        let options = Options {
            target,
            ..Options::default()
        };
        let undo = Undo {
            options,
            until: random.one_in(2).then_some(end),
            only_deleted: random.one_in(2),
            ..Undo::default()
        };
        let memory = Memory {
            data: data.into(),
            ..Memory::default()
        };
        Self {
            memory,
            undo,
            keys,
            end,
        }
    }

    /// Runs the undo, and checks each of its writes and its report.
    fn run(&self) -> Told {
        let (before, begun, undone_before) = {
            let data = self.memory.data.borrow();
            (data.keys.clone(), data.revision, data.undone.len())
        };
        let wanted = self.wanted();
        let told = self.undo.run(&self.memory);
        let data = self.memory.data.borrow();
        for change in &data.undone[undone_before..] {
            let key = &change.kv.key;
            let listed = told.preview.get(key);
            let is_listed = matches!(
                listed,
                Some(Decision::Create | Decision::Change | Decision::Delete)
            );
            assert!(is_listed, "the preview lacks {change:?}");
            assert_eq!(
                change.previous.as_ref(),
                before.get(key),
                "a write after the preview is lost"
            );
            self.check_write(change, &wanted);
        }
        for (key, old) in wanted.iter().filter(|_| told.has_finished) {
            let is_of_other = |change: &&Change| !data.undone.iter().any(|own| own.kv == change.kv);
            let mut since = data
                .history
                .iter()
                .filter(|change| change.kv.mod_revision > begun);
            let is_rewritten = since.any(|change| change.kv.key == key && is_of_other(&change));
            let now = data.keys.get(key);
            let is_named = told.is_left(key) || key.starts_with(b"/locks/");
            assert!(
                is_rewritten || is_named || self.is_undone(old.as_ref(), now),
                "{key:?} is neither undone nor named"
            );
        }
        told
    }

    /// Returns each key of the mistake with the version that undoes it.
    fn wanted(&self) -> Vec<(Bytes, Option<KeyValue>)> {
        let data = self.memory.data.borrow();
        let target = self.undo.options.target;
        let until = self.undo.until.unwrap_or(data.revision);
        let old = data.at(target);
        let changes = data.history.iter().rev();
        let changes =
            changes.filter(|change| (target + 1..=until).contains(&change.kv.mod_revision));
        let mut seen = BTreeSet::new();
        let mut wanted = Vec::new();
        for change in changes.filter(|change| change.is_deletion() || !self.undo.only_deleted) {
            let key = &change.kv.key;
            let at_target = old.get(key).cloned();
            let has_no_effect =
                !self.undo.only_deleted && change.is_deletion() && at_target.is_none();
            if seen.insert(key) && !has_no_effect {
                let version = match self.undo.only_deleted {
                    true => change.previous.clone(),
                    false => at_target,
                };
                wanted.push((key.clone(), version));
            }
        }
        wanted
    }

    /// A deleted object is back if it has its old UID.
    fn is_undone(&self, old: Option<&KeyValue>, now: Option<&KeyValue>) -> bool {
        let uid = |kv: Option<&KeyValue>| Some(Identity::of(&kv?.value)?.uid);
        let has_come_back = now.is_some_and(|now| now.create_revision > self.end);
        value(old) == value(now) || (has_come_back && uid(old).is_some() && uid(old) == uid(now))
    }

    fn check_write(&self, change: &Change, wanted: &[(Bytes, Option<KeyValue>)]) {
        let written = Some(&change.kv).filter(|_| !change.is_deletion());
        let previous = change.previous.as_ref();
        let old = wanted.iter().find(|(key, _)| *key == change.kv.key);
        let (_, old) = old.unwrap_or_else(|| panic!("the mistake lacks {change:?}"));
        assert_eq!(
            value(written),
            value(old.as_ref()),
            "a key has neither of its values"
        );
        let lease = |kv: Option<&KeyValue>| kv.map_or(0, |kv| kv.lease);
        assert_eq!(lease(written), lease(previous), "a lock has changed hands");
        let uid = |kv: Option<&KeyValue>| Some(Identity::of(&kv?.value)?.uid);
        if let (Some(written), Some(previous)) = (uid(written), uid(previous)) {
            assert_eq!(written, previous, "an object has changed its UID");
        }
        let last_undone = match self.undo.only_deleted {
            true => 0,
            false => self.undo.until.unwrap_or(i64::MAX),
        };
        let is_later = previous.is_some_and(|kv| kv.mod_revision > last_undone);
        assert!(!is_later, "a write after the mistake is lost: {change:?}");
    }

    /// Checks that a watcher of the objects ends with the store's contents, if its watch breaks after each event.
    fn check_watcher(&self) {
        let data = self.memory.data.borrow();
        let is_object = |key: &Bytes| key.starts_with(OBJECTS.as_bytes());
        let mut seen = Keys::new();
        let mut revision = 0;
        for change in data
            .history
            .iter()
            .filter(|change| is_object(&change.kv.key))
        {
            if change.kv.mod_revision > revision {
                replay(&mut seen, change);
                revision = change.kv.mod_revision;
            }
        }
        let mut stored = data.keys.clone();
        stored.retain(|key, _| is_object(key));
        assert_eq!(seen, stored, "a watcher has missed events");
    }
}

#[test]
fn undo_keeps_its_promises_under_faults() {
    for seed in 0..test_size::pick(100, 2_000) {
        println!("seed {seed}");
        let case = Case::new(seed);
        let keys = case.keys;
        let mut random = SplitMix64::new(!seed);
        case.memory.hook.replace(Some(Box::new(move |data| {
            if random.one_in(5) {
                write(data, &mut random, keys);
            }
            match random.below(30) {
                0 => Fault::Kill {
                    is_applied: random.one_in(2),
                },
                1 => Fault::NoSpace,
                2..6 => Fault::Refusal,
                6..9 => Fault::Repetition,
                _ => Fault::None,
            }
        })));
        for _ in 0..3 {
            case.run();
        }
        case.memory.hook.take();
        let told = case.run();
        assert!(told.has_finished && told.revised.is_empty(), "{told:?}");
        case.check_watcher();
    }
}

#[test]
fn rerun_finishes_an_undo_that_is_killed_at_any_step() {
    let values = |case: &Case| {
        let data = case.memory.data.borrow();
        Vec::from_iter(
            data.keys
                .values()
                .map(|kv| (kv.key.clone(), kv.value.clone())),
        )
    };
    for seed in 0..test_size::pick(20, 200) {
        let whole = Case::new(seed);
        if whole.keys > 20 {
            continue;
        }
        whole.run();
        for step in 0.. {
            println!("seed {seed}, step {step}");
            let case = Case::new(seed);
            let mut count = 0;
            case.memory.hook.replace(Some(Box::new(move |_| {
                count += 1;
                match count > step / 2 {
                    true => Fault::Kill {
                        is_applied: step % 2 == 1,
                    },
                    false => Fault::None,
                }
            })));
            if case.run().has_finished {
                break;
            }
            case.memory.hook.take();
            case.run();
            assert_eq!(values(&case), values(&whole));
        }
    }
}
