use quorate_proto::mvccpb::KeyValue;
use quorate_random::SplitMix64;

use super::*;

fn all_keys() -> Selection {
    Selection::Prefix(Vec::new())
}

/// Returns the change in a line of a script: its revision, its second or `?`, a verb, the key, and maybe a user or an owner's key.
///
/// The key of an object is its UID.
fn change_of(line: &str) -> Option<Change> {
    let words = Vec::from_iter(line.split_whitespace());
    let ([revision, second, verb, key], rest) = words.split_first_chunk()?;
    let (owner, user) = match rest.first() {
        Some(owner) if owner.starts_with('/') => {
            let owner = format!(r#","ownerReferences":[{{"uid":"{owner}","controller":true}}]"#);
            (owner, User::Unnamed)
        }
        Some(user) => (String::new(), User::Named(hash_of(user.as_bytes()))),
        None => (String::new(), User::Unnamed),
    };
    let value = |metadata: &str, fields: &str| match key.starts_with("/registry/") {
        true => format!(r#"{{"metadata":{{"uid":"{key}"{owner}{metadata}}}{fields}}}"#),
        false => fields.to_owned(),
    };
    let mark = r#","deletionTimestamp":"t""#;
    let previous = KeyValue {
        key: key.to_string().into(),
        value: value(if *verb == "end" { mark } else { "" }, "").into(),
        lease: (*verb == "expire").into(),
        ..KeyValue::default()
    };
    let new = match *verb {
        "mark" => Some(value(mark, "")),
        "put" => Some(value("", "")),
        "edit" => Some(value("", r#","spec":1"#)),
        "report" => Some(value("", r#","status":1"#)),
        "bind" => Some(value(
            r#","managedFields":[{"manager":"kube-controller-manager"}]"#,
            r#","spec":1"#,
        )),
        _ => None,
    };
    Some(Change {
        kv: KeyValue {
            key: previous.key.clone(),
            mod_revision: revision.parse().unwrap(),
            version: new.is_some().into(),
            value: new.unwrap_or_default().into(),
            ..KeyValue::default()
        },
        previous: Some(previous),
        unix_ms: second.parse().ok().map(|second: u64| second * 1_000),
        user,
        is_bulk: *verb == "bulk",
    })
}

fn acts_of(kind: Kind, changes: &[Change]) -> Vec<Act> {
    let mut acts = Acts::new(kind, Registry::default(), all_keys());
    let mut all = Vec::from_iter(changes.iter().flat_map(|change| acts.add(change)));
    all.extend(acts.take_if(|_| true));
    all.sort_by_key(|act| act.first_revision);
    all
}

/// Returns the acts of a script, each as its number of keys and its shortened command.
fn describe(kind: Kind, script: &str) -> Vec<String> {
    let changes = Vec::from_iter(script.lines().filter_map(change_of));
    let describe = |act: &Act| {
        let mut command = act.undo_command().unwrap_or("none".to_owned());
        for (long, short) in [
            ("quoratectl undo ", ""),
            ("--only-deleted ", ""),
            ("--to-revision", "from"),
            ("--until-revision", "to"),
            ("--except-revisions", "except"),
        ] {
            command = command.replace(long, short);
        }
        format!("{}: {command}", act.keys)
    };
    acts_of(kind, &changes).iter().map(describe).collect()
}

fn deletions_of(script: &str) -> Vec<String> {
    describe(Kind::Deletion, script)
}

#[test]
fn deletions_of_an_area_belong_together_until_a_pause() {
    let script = "
        2 0 del /a/x/1
        3 1 del /b/1
        4 2 put /a/x/9
        5 3 expire /a/lock
        6 5 del /a/x/2
        7 25 del /a/x/3
        8 900 bulk /c/1
        8 900 bulk /d/1";
    let expected = [
        "2: '/a/x/' from 1 to 6",
        "1: --exact '/b/1' from 2 to 3",
        "1: --exact '/a/x/3' from 6 to 7",
        "2: '/' from 7 to 8",
    ];
    assert_eq!(deletions_of(script), expected);
}

#[test]
fn users_are_kept_apart_and_a_command_leaves_out_the_other_one() {
    let script = "
        2 0 del /a/x/1 alice
        3 0 del /a/x/token bob
        4 0 del /a/y/token carol
        5 0 del /a/x/2 alice";
    let expected = [
        "2: '/a/x/' from 1 to 5 except 3",
        "1: --exact '/a/x/token' from 2 to 3",
        "1: --exact '/a/y/token' from 3 to 4",
    ];
    assert_eq!(deletions_of(script), expected);
}

#[test]
fn only_the_reactions_of_kubernetes_are_joined_across_an_unknown_time() {
    let script = "
        2 ? del /a/1
        3 0 del /a/2
        4 ? mark /registry/deployments/shop/d
        5 ? del /registry/secrets/shop/s /registry/deployments/shop/d
        6 ? del /registry/secrets/shop/other
        7 ? end /registry/deployments/shop/d";
    let expected = [
        "1: --exact '/a/1' from 1 to 2",
        "1: --exact '/a/2' from 2 to 3",
        "2: --namespace 'shop' from 3 to 7 except 6",
        "1: --exact '/registry/secrets/shop/other' from 5 to 6",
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
        8 901 end /registry/namespaces/shop
        10 903 del /registry/pods/shop/later";
    let expected = [
        "1: --exact '/registry/pods/shop/earlier' from 1 to 2",
        "3: --namespace 'shop' from 2 to 8",
        "1: --exact '/registry/pods/other/p' from 5 to 6",
        "1: --exact '/registry/pods/shop/later' from 9 to 10",
    ];
    assert_eq!(deletions_of(script), expected);
}

#[test]
fn definition_takes_its_objects_from_all_namespaces_and_their_dependents() {
    let script = "
        2 0 mark /registry/apiextensions.k8s.io/customresourcedefinitions/widgets.a.io
        3 0 del /registry/a.io/widgets/one/w
        4 0 del /registry/a.io/widgets/two/w
        5 30 del /registry/secrets/two/s /registry/a.io/widgets/two/w";
    assert_eq!(deletions_of(script), ["3: --crd 'widgets.a.io'"]);
}

#[test]
fn range_deletion_is_not_that_of_the_container_among_its_keys() {
    let script = "
        2 0 bulk /registry/apiextensions.k8s.io/customresourcedefinitions/widgets.a.io
        2 0 bulk /registry/namespaces/shop
        2 0 bulk /registry/pods/shop/p";
    assert_eq!(deletions_of(script), ["3: '/registry/' from 1 to 2"]);
}

#[test]
fn deletion_whose_mark_is_out_of_sight_gets_no_revisions() {
    let script = "
        7 0 end /registry/persistentvolumeclaims/other/c
        8 1 end /registry/namespaces/shop";
    assert_eq!(deletions_of(script), ["1: none", "1: --namespace 'shop'"]);
}

#[test]
fn name_that_kubernetes_forbids_is_no_namespace() {
    let script = "2 0 mark /registry/namespaces/x\x1b[8m";
    let changes = [Change {
        kv: KeyValue {
            key: change_of(script).unwrap().kv.key,
            ..change_of("2 0 mark /registry/namespaces/x").unwrap().kv
        },
        ..Change::default()
    }];
    let command = acts_of(Kind::Deletion, &changes)[0].undo_command().unwrap();
    assert!(command.contains("--exact --prefix-hex"), "{command}");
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
    let is_large = |owner_of: &dyn Fn(i64) -> &'static str, age: i64| {
        let change = |revision: i64| {
            let owner = owner_of(revision);
            let line = format!("{revision} 0 del /registry/pods/shop/{revision} {owner}");
            let mut change = change_of(&line).unwrap();
            change.previous.as_mut().unwrap().create_revision = revision - age;
            change
        };
        let acts = acts_of(Kind::Deletion, &Vec::from_iter((1_000..1_200).map(change)));
        acts.iter().any(|act| act.is_large(5_000))
    };
    let owner = "/registry/pods/shop/1000";
    assert!(is_large(&|_| "", 500));
    assert!(!is_large(&|_| "", 10));
    assert!(!is_large(&|_| "/other", 500));
    assert!(is_large(
        &|revision| if revision == 1_000 { "" } else { owner },
        500
    ));
}

#[test]
fn range_and_owner_do_not_join_the_routine_around_them() {
    let script = "
        2 0 del /a/jobs/1
        3 1 bulk /a/config/1
        3 1 bulk /a/config/2
        4 2 del /a/jobs/2
        5 3 del /registry/pods/shop/old /other
        6 4 del /registry/deployments/shop/d
        7 35 del /registry/pods/shop/new /registry/deployments/shop/d";
    let expected = [
        "2: '/a/jobs/' from 1 to 4",
        "2: '/a/config/' from 2 to 3",
        "1: none",
        "2: --namespace 'shop' from 5 to 7",
    ];
    assert_eq!(deletions_of(script), expected);
}

#[test]
fn changes_of_users_are_joined_without_the_writes_of_controllers() {
    let script = "
        2 0 edit /registry/deployments/shop/a
        3 0 report /registry/deployments/shop/x
        4 0 edit /registry/replicasets/shop/a /registry/deployments/shop/a
        5 0 bind /registry/persistentvolumeclaims/shop/c
        6 0 edit /registry/leases/shop/l
        7 1 edit /registry/deployments/shop/b
        8 1 edit /registry/deployments/shop/b
        9 9 edit /a/1 alice
        10 9 edit /a/2 bob
        11 9 edit /a/3 alice";
    let expected = [
        "2: '/registry/deployments/shop/' --only-changed from 1 to 8",
        "2: none",
        "1: --exact '/a/2' --only-changed from 9 to 10",
    ];
    assert_eq!(describe(Kind::Change, script), expected);
}

#[test]
fn each_deletion_is_selected_by_one_command_and_that_has_one_user() {
    const PREFIXES: [&str; 7] = [
        "",
        "/a/",
        "/a/x/",
        "/b/",
        "/registry/secrets/one/",
        "/registry/secrets/two/",
        "/registry/configmaps/one/",
    ];
    for seed in 0..300 {
        let mut random = SplitMix64::new(seed);
        let mut changes = Vec::new();
        let mut second = 0;
        for revision in 2..60 {
            second += *random.pick(&[0, 0, 0, 1, 9]);
            let time = if random.one_in(20) {
                "?".to_owned()
            } else {
                second.to_string()
            };
            let user = random.pick(&["", "alice", "bob"]);
            let (verb, count) = *random.pick(&[("del", 1), ("del", 1), ("bulk", 2)]);
            for number in 0..count {
                let key = format!("{}{revision}-{number}", random.pick(&PREFIXES));
                changes.extend(change_of(&format!("{revision} {time} {verb} {key} {user}")));
            }
        }
        let mut selected = 0;
        for act in acts_of(Kind::Deletion, &changes) {
            let own = Vec::from_iter(changes.iter().filter(|change| {
                let revision = change.kv.mod_revision;
                (act.first_revision..=act.last_revision).contains(&revision)
                    && !act.others.as_ref().unwrap().contains(revision)
                    && act.selection.contains(&change.kv.key)
            }));
            assert_eq!(own.len() as u64, act.keys, "seed {seed}: {act:?}");
            assert!(own.iter().all(|change| change.user == own[0].user));
            selected += own.len();
        }
        assert_eq!(selected, changes.len(), "seed {seed}");
    }
}
