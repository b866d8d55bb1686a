use std::collections::BTreeMap;

use proptest::prelude::*;
use quorate_backend::Revision;

use super::*;
use crate::record::KeyVersion;

fn put(tree: &mut Tree, key: &[u8], main: i64) {
    let revision = Revision { main, sub: 0 };
    tree.upsert(key, |slot| match slot {
        Upsert::Found(versions) => {
            versions.put(revision);
        }
        Upsert::Absent(slot) => {
            *slot = Some(Versions::with_put(KeyVersion {
                revision,
                create_revision: main,
                version: 1,
                record_bytes: 0,
            }));
        }
    });
}

fn delete(tree: &mut Tree, key: &[u8], main: i64) {
    tree.upsert(key, |slot| {
        if let Upsert::Found(versions) = slot {
            versions.tombstone(Revision { main, sub: 0 });
        }
    });
}

fn live(tree: &Tree, bounds: Bounds<'_>, live_only: bool) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    let flow: ControlFlow<()> = tree.visit(bounds, live_only, |(prefix, rest), versions| {
        if versions.is_live() {
            keys.push([prefix, rest].concat());
        }
        ControlFlow::Continue(())
    });
    assert!(flow.is_continue());
    keys
}

fn compact(tree: &mut Tree, main: i64) {
    let mut from = Vec::new();
    while let Some(next) =
        tree.retain_in_leaf_of(&from, &mut |versions| versions.compact(main, |_, _| {}))
    {
        assert!(next > from);
        from = next;
    }
}

#[test]
fn keys_inserted_in_any_order_are_found_and_counted() {
    for step in [1_u32, 7919, 99_999] {
        let count = 5000_u32;
        let mut tree = Tree::new();
        let mut model = BTreeMap::new();
        for i in 0..count {
            let key = format!(
                "/registry/{:05}",
                (u64::from(i) * u64::from(step)) % u64::from(count)
            )
            .into_bytes();
            let main = i64::from(i) + 2;
            put(&mut tree, &key, main);
            model.insert(key, main);
        }
        tree.check();
        assert_eq!(tree.live_count(), model.len());
        assert_eq!(
            live(
                &tree,
                Bounds {
                    lower: None,
                    upper: None
                },
                true
            )
            .len(),
            model.len()
        );
        for (place, (key, main)) in model.iter().enumerate() {
            assert_eq!(tree.find(key).unwrap().newest().main, *main);
            assert_eq!(tree.live_before(key), place);
        }
        assert!(tree.find(b"/registry/").is_none());
        // Deleting and compacting nearly all keys leaves a small tree.
        let before = tree.size();
        for (i, key) in model.keys().enumerate() {
            if i % 500 != 0 {
                delete(&mut tree, key, 10_000_000);
            }
        }
        compact(&mut tree, 10_000_001);
        tree.check();
        let after = tree.size();
        assert_eq!((tree.live_count(), after.keys), (10, 10));
        assert!(
            after.allocated_bytes < before.allocated_bytes / 20,
            "{before:?} {after:?}"
        );
    }
}

#[test]
fn compaction_visits_only_leaves_with_history() {
    let mut tree = Tree::new();
    let key = |i: i64| format!("{:05}", i * 7_919 % 50_000).into_bytes();
    for i in 0..50_000 {
        put(&mut tree, &key(i), i + 2);
    }
    put(&mut tree, &key(7), 60_000);
    delete(&mut tree, &key(8), 60_001);
    let mut count_visits = || {
        let mut visits = 0;
        let mut from = Some(Vec::new());
        while let Some(key) = from {
            from = tree.retain_in_leaf_of(&key, &mut |versions| {
                visits += 1;
                versions.compact(70_000, |_, _| {})
            });
        }
        visits
    };
    assert!((2..=2 * NODE_LEN_MAX).contains(&count_visits()));
    assert_eq!(count_visits(), 0);
    tree.check();
    assert_eq!(tree.size().keys, 49_999);
}

#[test]
fn trees_of_different_heights_are_joined() {
    let mut trees = Vec::from_iter((0..4).map(|_| Tree::new()));
    for (tree, (prefix, count)) in
        trees
            .iter_mut()
            .zip([('a', 0), ('b', 9_000), ('c', 3), ('d', 99)])
    {
        for i in 0..count {
            put(tree, format!("{prefix}{i}").as_bytes(), 2);
        }
    }
    let mut tree = Tree::join(trees, &[b"b".into(), b"c".into(), b"d".into()]);
    tree.check();
    assert_eq!((tree.live_count(), tree.live_before(b"d")), (9_102, 9_003));
    put(&mut tree, b"a", 3);
    for i in 0..9_000 {
        delete(&mut tree, format!("b{i}").as_bytes(), 4);
    }
    compact(&mut tree, 5);
    tree.check();
    assert_eq!(tree.size().keys, 103);
}

#[test]
fn leaf_with_large_keys_is_split_by_size() {
    let mut tree = Tree::new();
    for i in 0..20_u8 {
        let mut key = vec![b'x'; 10_000];
        key[0] = i;
        put(&mut tree, &key, i64::from(i) + 2);
    }
    tree.check();
    assert_eq!(tree.live_count(), 20);
    assert!(matches!(tree.root, Node::Branch(_)));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    #[test]
    fn tree_matches_sorted_map_model(
        steps in proptest::collection::vec((0..20_u8, 0..400_u32, 0..400_u32), 100..700),
    ) {
        let mut tree = Tree::new();
        let mut model: BTreeMap<Vec<u8>, bool> = BTreeMap::new();
        let key = |i: u32| format!("{}{i:03}", if i.is_multiple_of(3) { "a" } else { "ab" }).into_bytes();
        for (at, (what, a, b)) in steps.into_iter().enumerate() {
            let main = i64::try_from(at).unwrap() + 2;
            let (from, to) = (key(a), key(b));
            let bounds = Bounds { lower: Some(&from), upper: Some(&to) };
            match what {
                0..=12 => {
                    put(&mut tree, &from, main);
                    model.insert(from.clone(), true);
                }
                13..=15 => {
                    delete(&mut tree, &from, main);
                    model.entry(from.clone()).and_modify(|live| *live = false);
                }
                16 | 17 => {
                    let mut sub = 0;
                    let flow: ControlFlow<()> = tree.visit_live_mut(bounds, |_, versions| {
                        versions.tombstone(Revision { main, sub });
                        sub += 1;
                        ControlFlow::Continue(())
                    });
                    prop_assert!(flow.is_continue());
                    if from < to {
                        for (_, live) in model.range_mut(from.clone()..to.clone()) {
                            *live = false;
                        }
                    }
                }
                _ => {
                    compact(&mut tree, main);
                    model.retain(|_, live| *live);
                }
            }
            let expected: Vec<_> = model
                .iter()
                .filter(|(key, live)| **live && **key >= from && **key < to)
                .map(|(key, _)| key.clone())
                .collect();
            prop_assert_eq!(live(&tree, bounds, true), expected.clone());
            prop_assert_eq!(live(&tree, bounds, false), expected.clone());
            let count = tree.live_before(&to).saturating_sub(tree.live_before(&from));
            prop_assert_eq!(count, expected.len());
        }
        tree.check();
        prop_assert_eq!(tree.size().keys, model.len());
    }
}
