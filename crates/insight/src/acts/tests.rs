use super::*;

const INTACT: &str = r#"{"metadata":{"uid":"u"}}"#;
const OWNED: &str = r#"{"metadata":{"uid":"u","ownerReferences":[{"uid":"o"}]}}"#;
const TERMINATING: &str = r#"{"metadata":{"uid":"u","deletionTimestamp":"t"}}"#;

/// Returns the deletions of a script, each as its number of keys and its command. A line has the revision, the second, a verb and the key.
fn deletions_of(script: &str) -> Vec<String> {
    let mut deletions = Deletions::default();
    let mut values = BTreeMap::new();
    let mut all = Vec::new();
    for line in script.lines() {
        let words = Vec::from_iter(line.split_whitespace());
        let [revision, second, verb, key] = words[..] else {
            continue;
        };
        let value = if verb == "mark" { TERMINATING } else { INTACT };
        let unseen = match verb {
            "end" => TERMINATING,
            "collect" => OWNED,
            _ => INTACT,
        };
        let previous = KeyValue {
            value: values.insert(key, value).unwrap_or(unseen).into(),
            lease: (verb == "expire").into(),
            ..KeyValue::default()
        };
        let kv = KeyValue {
            key: key.to_owned().into(),
            value: value.into(),
            mod_revision: revision.parse().unwrap(),
            version: ["mark", "put"].contains(&verb).into(),
            ..KeyValue::default()
        };
        all.extend(deletions.add(&Change {
            kv,
            previous: Some(previous),
            unix_ms: second.parse().ok().map(|second: u64| second * 1_000),
            is_bulk: verb == "bulk",
        }));
    }
    all.extend(deletions.take_if(|_| true));
    all.sort_by_key(|deletion| deletion.first_revision);
    let describe = |deletion: &Deletion| {
        let command = deletion.undo_command(&Selection::Prefix(Vec::new()));
        let command = command.replace("quoratectl undo ", "");
        let command = command.replace("quoratectl rollback ", "");
        let command = command.replace("--only-deleted ", "");
        let command = command.replace("--to-revision", "from");
        format!(
            "{}: {}",
            deletion.keys,
            command.replace("--until-revision", "to")
        )
    };
    all.iter().map(describe).collect()
}

#[test]
fn deletions_of_an_area_belong_together_until_a_pause() {
    let script = "
        2 0 del /a/x/1
        3 1 del /b/1
        4 2 put /a/x/9
        5 3 expire /a/lock
        6 50 del /a/x/2
        7 200 del /a/x/3
        8 900 del /c/1
        8 900 del /d/1";
    let expected = [
        "2: '/a/x/' from 1 to 6",
        "1: --exact '/b/1' from 2 to 3",
        "1: --exact '/a/x/3' from 6 to 7",
        "2: '/' from 7 to 8",
    ];
    assert_eq!(deletions_of(script), expected);
}

#[test]
fn revisions_stand_for_unknown_times() {
    let script = "
        2 ? del /a/1
        900 ? del /a/2
        5000 ? del /a/3";
    let expected = [
        "2: '/a/' from 1 to 900",
        "1: --exact '/a/3' from 4999 to 5000",
    ];
    assert_eq!(deletions_of(script), expected);
}

#[test]
fn namespace_is_one_deletion_from_its_mark_to_its_end() {
    let script = "
        2 0 del /registry/pods/shop/earlier
        3 1 mark /registry/namespaces/shop
        4 6 del /registry/secrets/shop/s
        5 6 del /registry/events/shop/e
        6 7 del /registry/pods/other/p
        7 900 del /registry/a.io/widgets/shop/w
        8 901 mark /registry/namespaces/shop
        9 902 del /registry/namespaces/shop
        10 903 del /registry/pods/shop/later";
    let expected = [
        "1: --exact '/registry/pods/shop/earlier' from 1 to 2",
        "3: --namespace 'shop' from 2 to 9",
        "1: --exact '/registry/pods/other/p' from 5 to 6",
        "1: --exact '/registry/pods/shop/later' from 9 to 10",
    ];
    assert_eq!(deletions_of(script), expected);
}

#[test]
fn definition_takes_its_objects_from_all_namespaces() {
    let script = "
        2 0 mark /registry/apiextensions.k8s.io/customresourcedefinitions/widgets.a.io
        3 0 del /registry/a.io/widgets/one/w
        4 0 del /registry/a.io/widgets/two/w";
    assert_eq!(deletions_of(script), ["2: --crd 'widgets.a.io'"]);
}

#[test]
fn workload_begins_with_its_mark_and_selects_its_namespace() {
    let script = "
        2 0 mark /registry/deployments/shop/d
        3 1 del /registry/replicasets/shop/r
        4 2 del /registry/deployments/shop/d";
    assert_eq!(deletions_of(script), ["2: --namespace 'shop' from 1 to 4"]);
}

#[test]
fn range_deletion_is_not_that_of_the_container_among_its_keys() {
    let script = "
        2 0 del /registry/apiextensions.k8s.io/customresourcedefinitions/widgets.a.io
        2 0 del /registry/namespaces/shop
        2 0 del /registry/pods/shop/p";
    assert_eq!(deletions_of(script), ["3: '/registry/' from 1 to 2"]);
}

#[test]
fn namespace_whose_mark_is_out_of_sight_gets_no_revisions() {
    let script = "
        7 0 del /registry/pods/shop/p
        8 1 end /registry/namespaces/shop";
    assert_eq!(deletions_of(script), ["2: --namespace 'shop'"]);
}

#[test]
fn namespace_that_was_brought_back_while_terminating_takes_no_later_deletions() {
    let script = "
        2 0 mark /registry/namespaces/shop
        3 1 del /registry/secrets/shop/s
        4 500 put /registry/namespaces/shop
        5 900 del /registry/pods/shop/later";
    let expected = [
        "1: --namespace 'shop'",
        "1: --exact '/registry/pods/shop/later' from 4 to 5",
    ];
    assert_eq!(deletions_of(script), expected);
}

#[test]
fn queues_and_controllers_make_no_large_deletion() {
    let is_large = |previous_of: &dyn Fn(i64) -> (i64, &'static str)| {
        let mut deletions = Deletions::default();
        for revision in 1_000..1_200 {
            let (create_revision, value) = previous_of(revision);
            let kv = KeyValue {
                key: format!("/registry/pods/shop/{revision}").into(),
                mod_revision: revision,
                ..KeyValue::default()
            };
            let previous = KeyValue {
                create_revision,
                value: value.into(),
                ..KeyValue::default()
            };
            deletions.add(&Change {
                kv,
                previous: Some(previous),
                unix_ms: Some(0),
                is_bulk: false,
            });
        }
        deletions.open().any(|deletion| deletion.is_large(5_000))
    };
    assert!(is_large(&|_| (5, INTACT)));
    assert!(!is_large(&|revision| (revision - 10, INTACT)));
    assert!(!is_large(&|_| (5, OWNED)));
    let with_owner = |revision| (5, if revision == 1_000 { INTACT } else { OWNED });
    assert!(is_large(&with_owner));
}

#[test]
fn range_and_owner_do_not_join_the_routine_before_them() {
    let script = "
        2 0 del /a/jobs/1
        3 1 bulk /a/config/1
        3 1 bulk /a/config/2
        4 2 del /a/jobs/2
        5 3 collect /registry/pods/shop/old
        6 4 del /registry/deployments/shop/d
        7 5 collect /registry/pods/shop/new";
    let expected = [
        "2: '/a/jobs/' from 1 to 4",
        "2: '/a/config/' from 2 to 3",
        "1: --exact '/registry/pods/shop/old' from 4 to 5",
        "2: --namespace 'shop' from 5 to 7",
    ];
    assert_eq!(deletions_of(script), expected);
}
