//! The rules for objects of Kubernetes.
use quorate_insight::selection::Selection;
use quorate_kubernetes::{Container, Encoding, Registry};
use quorate_undo::{Decision, Reason, Warning};

use crate::memory::{Fault, Memory};
use crate::run::{Told, Undo};

const MARK: &str = r#","deletionTimestamp":"t""#;
const DEFINITION: &str = "apiextensions.k8s.io/customresourcedefinitions/widgets.a.io";

/// The store of an API server. Paths are keys without `/registry/`, and the path of an object is also its UID.
#[derive(Default)]
struct Cluster {
    memory: Memory,
    undo: Undo,
}

fn key(path: &str) -> String {
    format!("/registry/{path}")
}

fn controlled_by(owner: &str) -> String {
    format!(r#","ownerReferences":[{{"uid":"{owner}","controller":true}}]"#)
}

fn decision<'a>(told: &'a Told, path: &str) -> &'a Decision {
    &told.preview[key(path).as_bytes()]
}

impl Cluster {
    fn put_value(&self, path: &str, value: &str) {
        self.memory
            .data
            .borrow_mut()
            .put(&key(path), value.to_owned(), 0);
    }

    /// Writes an object with further fields in its metadata, and after that. Each field begins with a comma.
    fn put(&self, path: &str, metadata: &str, fields: &str) {
        self.put_value(
            path,
            &format!(r#"{{"metadata":{{"uid":"{path}"{metadata}}}{fields}}}"#),
        );
    }

    fn delete(&self, path: &str) {
        self.memory.data.borrow_mut().delete(&key(path));
    }

    fn begin_mistake(&mut self) {
        self.undo.options.target = self.memory.data.borrow().revision;
    }

    /// Deletes objects as the mistake.
    fn delete_by_mistake(&mut self, paths: &[&str]) {
        self.begin_mistake();
        self.undo.only_deleted = true;
        for path in paths {
            self.delete(path);
        }
        self.undo.until = Some(self.memory.data.borrow().revision);
    }

    fn undo(&self) -> Told {
        self.undo.run(&self.memory)
    }

    /// Returns the paths that undos have written, in their order.
    fn written(&self) -> Vec<String> {
        let data = self.memory.data.borrow();
        let keys = data
            .undone
            .iter()
            .map(|change| String::from_utf8_lossy(&change.kv.key));
        keys.map(|key| key.replace("/registry/", "")).collect()
    }

    fn value(&self, path: &str) -> String {
        let data = self.memory.data.borrow();
        String::from_utf8_lossy(&data.keys[key(path).as_bytes()].value).into_owned()
    }
}

#[test]
fn owners_come_first_and_a_missing_namespace_last_without_derived_objects() {
    let mut cluster = Cluster::default();
    let order = [
        "serviceaccounts/n/a",
        "statefulsets/n/s",
        "controllerrevisions/n/r",
        "configmaps/n/c",
        "secrets/n/s",
        "namespaces/n",
    ];
    let derived = ["pods/n/p", "leases/n/l", "configmaps/n/kube-root-ca.crt"];
    for path in order.iter().chain(&derived) {
        cluster.put(path, "", "");
    }
    cluster.put(order[2], &controlled_by(order[1]), "");
    cluster.put(order[3], &controlled_by(order[2]), "");
    cluster.put("pods/n/p", &controlled_by(order[1]), "");
    cluster.put_value("secrets/n/s", "k8s:enc:aesgcm:v1:k:a");
    cluster.put_value("secrets/other/s", "k8s:enc:aesgcm:v1:k:b");
    cluster.delete_by_mistake(&[&order[..], &derived].concat());
    let told = cluster.undo();
    assert_eq!(cluster.written(), order);
    for path in derived {
        assert_eq!(decision(&told, path), &Decision::SkipDerived);
    }
    assert_eq!(told.warnings, [].into());
}

#[test]
fn object_comes_back_without_the_reactions_of_controllers() {
    let mut cluster = Cluster::default();
    cluster.put("namespaces/n", "", "");
    cluster.put("jobs/n/j", "", "");
    cluster.put_value("secrets/n/stuck", "k8s:enc:aesgcm:v1:k:intact");
    cluster.begin_mistake();
    cluster.undo.only_deleted = true;
    cluster.put("namespaces/n", MARK, "");
    cluster.put(
        "jobs/n/j",
        "",
        r#","spec":{},"status":{"conditions":[{"type":"Failed","status":"True"}]}"#,
    );
    cluster.delete("jobs/n/j");
    cluster.put_value("secrets/n/stuck", "k8s:enc:aesgcm:v1:k:marked");
    let told = cluster.undo();
    assert!(!cluster.value("jobs/n/j").contains("Failed"));
    assert!(!cluster.value("namespaces/n").contains("deletionTimestamp"));
    assert!(cluster.value("secrets/n/stuck").ends_with("intact"));
    let job = key("jobs/n/j");
    let expected = [
        Warning::Rewound(job.clone()),
        Warning::Rewound(key("secrets/n/stuck")),
        Warning::JobRuns(job),
    ];
    assert_eq!(told.warnings, expected.into());
}

#[test]
fn object_needs_a_current_one_with_its_encoding() {
    let old_key = Encoding::Encrypted("aesgcm:v1:old".to_owned());
    for (old, encoding, current) in [
        (
            "k8s:enc:aesgcm:v1:old:a",
            &old_key,
            Some("k8s:enc:aesgcm:v1:new:b"),
        ),
        ("k8s:enc:aesgcm:v1:old:a", &old_key, None),
        (
            "k8s\0plain",
            &Encoding::Plain,
            Some("k8s:enc:aesgcm:v1:new:b"),
        ),
    ] {
        let mut cluster = Cluster::default();
        cluster.put_value("secrets/n/s", old);
        for name in 0..5 {
            current.inspect(|value| cluster.put_value(&format!("secrets/other/{name}"), value));
        }
        cluster.delete_by_mistake(&["secrets/n/s"]);
        let reason = Reason::UnknownEncoding(encoding.clone());
        assert_eq!(
            decision(&cluster.undo(), "secrets/n/s"),
            &Decision::Leave(reason)
        );
        cluster.put_value("secrets/other/last", old);
        assert_eq!(decision(&cluster.undo(), "secrets/n/s"), &Decision::Create);

        cluster.delete("secrets/other/last");
        cluster.delete("secrets/n/s");
        cluster.undo.options.with_unreadable = true;
        assert_eq!(decision(&cluster.undo(), "secrets/n/s"), &Decision::Create);
    }
}

#[test]
fn custom_object_needs_its_version() {
    let mut cluster = Cluster::default();
    cluster.put(DEFINITION, "", r#","spec":{"versions":[{"name":"v2"}]}"#);
    cluster.put("a.io/widgets/n/old", "", r#","apiVersion":"a.io/v1""#);
    cluster.put("a.io/widgets/n/new", "", r#","apiVersion":"a.io/v2""#);
    cluster.put("configmaps/n/c", &controlled_by("a.io/widgets/n/old"), "");
    cluster.delete_by_mistake(&[
        DEFINITION,
        "a.io/widgets/n/old",
        "a.io/widgets/n/new",
        "configmaps/n/c",
    ]);
    let told = cluster.undo();
    assert_eq!(cluster.written(), [DEFINITION, "a.io/widgets/n/new"]);
    let reason = Reason::UnknownVersion("v1".to_owned());
    assert_eq!(
        decision(&told, "a.io/widgets/n/old"),
        &Decision::Leave(reason)
    );
    assert_eq!(
        decision(&told, "configmaps/n/c"),
        &Decision::Leave(Reason::OwnerIsLeft)
    );
}

#[test]
fn object_does_not_take_an_address_or_a_volume_from_another() {
    let claim = "persistentvolumeclaims/n/c";
    let wants_volume = r#","spec":{"volumeName":"v"}"#;
    let ranges = r#","spec":{"podCIDRs":["10.0.0.0/24"]}"#;
    for (path, fields, other, metadata, other_fields) in [
        ("minions/a", ranges, "minions/b", "", ranges),
        (
            "services/specs/n/a",
            r#","spec":{"healthCheckNodePort":30001}"#,
            "services/specs/n/b",
            "",
            r#","spec":{"ports":[{"nodePort":30001}]}"#,
        ),
        (
            claim,
            wants_volume,
            "persistentvolumes/v",
            "",
            r#","spec":{"claimRef":{"uid":"other"}}"#,
        ),
        (
            claim,
            wants_volume,
            "persistentvolumes/v",
            "",
            r#","spec":{"claimRef":{"name":"other"}}"#,
        ),
        (claim, wants_volume, "persistentvolumes/v", MARK, ""),
    ] {
        let mut cluster = Cluster::default();
        cluster.put(path, "", fields);
        cluster.delete_by_mistake(&[path]);
        cluster.put(other, metadata, other_fields);
        assert!(cluster.undo().is_left(&key(path).into()), "{path}");
        cluster.put(other, "", "");
        assert_eq!(decision(&cluster.undo(), path), &Decision::Create);
    }
}

#[test]
fn displaced_object_comes_back_once_the_other_one_is_deleted() {
    let mut cluster = Cluster::default();
    cluster.put("deployments/n/d", "", "");
    cluster.put("replicasets/n/r", &controlled_by("deployments/n/d"), "");
    cluster.delete_by_mistake(&["deployments/n/d", "replicasets/n/r"]);
    cluster.put_value("deployments/n/d", r#"{"metadata":{"uid":"copy"}}"#);
    let told = cluster.undo();
    assert_eq!(
        decision(&told, "deployments/n/d"),
        &Decision::Leave(Reason::Displaced)
    );
    assert_eq!(decision(&told, "replicasets/n/r"), &Decision::SkipDerived);
    cluster.delete("deployments/n/d");
    cluster.undo();
    assert_eq!(cluster.written(), ["deployments/n/d", "replicasets/n/r"]);
}

#[test]
fn nothing_is_deleted_past_its_finalizers() {
    let mut cluster = Cluster::default();
    cluster.begin_mistake();
    cluster.put("persistentvolumeclaims/n/c", r#","finalizers":["f"]"#, "");
    cluster.put("namespaces/n", "", "");
    cluster.put_value("secrets/n/s", "k8s:enc:aesgcm:v1:k:a");
    cluster.put("configmaps/n/c", "", "");
    let told = cluster.undo();
    assert_eq!(cluster.written(), ["configmaps/n/c"]);
    let is_left = |decision: &&Decision| **decision == Decision::Leave(Reason::HasFinalizers);
    assert_eq!(told.preview.values().filter(is_left).count(), 3);
}

#[test]
fn dependent_that_is_collected_is_written_again() {
    let mut cluster = Cluster::default();
    let paths = ["configmaps/n/a", "configmaps/n/b"];
    for path in paths {
        cluster.put(path, &controlled_by("owner"), "");
    }
    cluster.delete_by_mistake(&paths);
    cluster.memory.hook.replace(Some(Box::new(move |data| {
        data.delete(&key(paths[0]));
        Fault::None
    })));
    assert_eq!(cluster.undo().revised, [].into());
    assert_eq!(cluster.written(), [paths[0], paths[1], paths[0]]);
}

#[test]
fn dependents_follow_their_owner_at_once_in_a_namespace_that_exists() {
    let mut cluster = Cluster::default();
    let order = [
        "statefulsets/n/a",
        "persistentvolumeclaims/n/a",
        "statefulsets/n/b",
        "persistentvolumeclaims/n/b",
    ];
    for pair in order.chunks(2) {
        cluster.put(pair[0], "", "");
        cluster.put(pair[1], &controlled_by(pair[0]), "");
    }
    cluster.delete_by_mistake(&order);
    cluster.undo();
    assert_eq!(cluster.written(), order);
}

#[test]
fn stopped_namespace_gets_its_account_first_and_the_pods_of_surviving_controllers() {
    let mut cluster = Cluster::default();
    for path in [
        "namespaces/n",
        "serviceaccounts/n/a",
        "jobs/n/deleted",
        "jobs/n/kept",
    ] {
        cluster.put(path, "", "");
    }
    cluster.put("pods/n/a", &controlled_by("jobs/n/deleted"), "");
    cluster.put("pods/n/b", &controlled_by("jobs/n/kept"), "");
    cluster.begin_mistake();
    cluster.undo.only_deleted = true;
    cluster.put("namespaces/n", MARK, "");
    for path in [
        "pods/n/a",
        "pods/n/b",
        "jobs/n/deleted",
        "serviceaccounts/n/a",
    ] {
        cluster.delete(path);
    }
    cluster.undo();
    assert_eq!(
        cluster.written(),
        [
            "serviceaccounts/n/a",
            "namespaces/n",
            "jobs/n/deleted",
            "pods/n/b"
        ]
    );
}

#[test]
fn claims_are_back_before_their_namespace_is_active() {
    let mut cluster = Cluster::default();
    let order = [
        "persistentvolumeclaims/n/c",
        "namespaces/n",
        "configmaps/n/c",
    ];
    for path in order {
        cluster.put(path, "", "");
    }
    cluster.begin_mistake();
    cluster.undo.only_deleted = true;
    cluster.put("namespaces/n", MARK, "");
    cluster.delete(order[0]);
    cluster.delete(order[2]);
    cluster.undo();
    assert_eq!(cluster.written(), order);
}

#[test]
fn pass_over_a_namespace_is_awaited_unless_a_pod_is_terminating() {
    let mut cluster = Cluster::default();
    for path in [
        "namespaces/n",
        "pods/n/p",
        "secrets/n/a",
        "secrets/n/b",
        "secrets/other/a",
    ] {
        cluster.put(path, "", "");
    }
    cluster.put("secrets/n/owned", &controlled_by("pods/n/p"), "");
    cluster.begin_mistake();
    let namespace = Container::Namespace("n".to_owned());
    cluster.undo.selection = Some(Selection::Container(Registry::default(), namespace));
    let is_awaited = || {
        cluster
            .undo
            .deleted_keys(&cluster.memory)
            .passes()
            .is_running
    };

    cluster.delete("secrets/n/a");
    assert!(!is_awaited(), "the namespace is active");
    cluster.put("namespaces/n", MARK, "");
    cluster.delete("secrets/n/owned");
    cluster.delete("secrets/other/a");
    assert!(!is_awaited(), "these are no deletions of its controller");
    cluster.delete("secrets/n/b");
    assert!(is_awaited());
    cluster.put("pods/n/p", MARK, "");
    assert!(!is_awaited());
    cluster.delete("pods/n/p");
    assert!(is_awaited());
    cluster.put("namespaces/n", MARK, r#","status":"content remains""#);
    assert!(!is_awaited());
}

#[test]
fn pass_is_awaited_in_any_selected_namespace() {
    let mut cluster = Cluster::default();
    for path in ["namespaces/n", "secrets/n/a", "pods/other/p"] {
        cluster.put(path, "", "");
    }
    cluster.begin_mistake();
    cluster.put("pods/other/p", MARK, "");
    cluster.put("namespaces/n", MARK, "");
    cluster.delete("secrets/n/a");
    assert!(
        cluster
            .undo
            .deleted_keys(&cluster.memory)
            .passes()
            .is_running
    );
}

#[test]
fn rerun_creates_the_pods_of_a_namespace_whose_deletion_was_stopped() {
    let mut cluster = Cluster::default();
    let owned = controlled_by("replicasets/n/r");
    cluster.put("namespaces/n", "", "");
    cluster.put("pods/n/lost", &owned, "");
    cluster.put("pods/n/later", &owned, "");
    cluster.begin_mistake();
    cluster.undo.only_deleted = true;
    cluster.put("namespaces/n", MARK, "");
    cluster.put("pods/n/lost", &format!("{owned}{MARK}"), "");
    cluster.put("namespaces/n", "", "");
    cluster.delete("pods/n/lost");
    cluster.delete("pods/n/later");
    cluster.undo();
    assert_eq!(cluster.written(), ["pods/n/lost"]);
}

#[test]
fn terminating_pod_keeps_its_mark_and_is_created_once_it_is_gone() {
    let mut cluster = Cluster::default();
    let owned = controlled_by("replicasets/n/r");
    let of_job = r#","finalizers":["f"],"labels":{"batch.kubernetes.io/job-name":"j"}"#;
    let objects = [
        ("namespaces/n", String::new()),
        ("pods/n/bare", String::new()),
        ("pods/n/job", controlled_by("jobs/n/j") + of_job),
        ("pods/n/owned", owned),
        ("pods/n/stuck", String::new()),
    ];
    for (path, metadata) in &objects {
        cluster.put(path, metadata, "");
    }
    cluster.begin_mistake();
    cluster.undo.only_deleted = true;
    for (path, metadata) in &objects {
        cluster.put(path, &format!("{metadata}{MARK}"), "");
    }
    *cluster.memory.ending.borrow_mut() = ["pods/n/bare", "pods/n/owned"].map(key).into();
    let told = cluster.undo();
    assert_eq!(
        cluster.written(),
        ["namespaces/n", "pods/n/owned", "pods/n/bare"]
    );
    let data = cluster.memory.data.borrow();
    assert!(
        data.undone[1..]
            .iter()
            .all(|change| change.previous.is_none())
    );
    let job_has_failed = Reason::JobHasFailed(cluster.undo.options.target);
    assert_eq!(
        decision(&told, "pods/n/job"),
        &Decision::Leave(job_has_failed)
    );
    let stuck = &told.revised[key("pods/n/stuck").as_bytes()];
    assert_eq!(stuck, &Decision::Leave(Reason::IsEnding));
}

#[test]
fn pod_that_is_deleted_after_its_mistaken_change_stays_deleted() {
    let mut cluster = Cluster::default();
    let (changed, deleted) = ("pods/n/changed", "pods/n/deleted");
    cluster.put(changed, "", "");
    cluster.put(deleted, "", "");
    cluster.begin_mistake();
    cluster.put(changed, r#","labels":{"a":"b"}"#, "");
    cluster.put(deleted, MARK, "");
    cluster.undo.until = Some(cluster.memory.data.borrow().revision);
    for path in [changed, deleted] {
        cluster.put(path, MARK, r#","status":"stopping""#);
    }
    *cluster.memory.ending.borrow_mut() = [changed, deleted].map(key).into();
    let left = Decision::Leave(Reason::ChangedLater);
    assert_eq!(decision(&cluster.undo(), changed), &left);
    assert_eq!(cluster.written(), [deleted]);
}

#[test]
fn edit_of_a_user_before_the_deletion_of_an_object_is_kept() {
    let mut cluster = Cluster::default();
    cluster.put("configmaps/n/c", "", r#","data":"first""#);
    cluster.put("jobs/n/j", "", "");
    cluster.begin_mistake();
    cluster.undo.only_deleted = true;
    cluster.put("configmaps/n/c", "", r#","data":"edited""#);
    cluster.put("jobs/n/j", "", r#","status":"dismantled""#);
    cluster.delete("configmaps/n/c");
    cluster.delete("jobs/n/j");
    cluster.undo();
    assert!(cluster.value("configmaps/n/c").contains("edited"));
    assert!(!cluster.value("jobs/n/j").contains("dismantled"));
}

#[test]
fn json_of_other_programs_and_endpoints_without_a_controller_are_data() {
    let mut cluster = Cluster::default();
    let keys = ["/app/a", "/registry/services/endpoints/n/e"];
    let put_all = |cluster: &Cluster, uid: &str| {
        for key in keys {
            let value = format!(r#"{{"metadata":{{"uid":"{uid}"}}}}"#);
            cluster.memory.data.borrow_mut().put(key, value, 0);
        }
    };
    put_all(&cluster, "1");
    cluster.begin_mistake();
    put_all(&cluster, "2");
    let told = cluster.undo();
    assert_eq!(told.preview[keys[0].as_bytes()], Decision::Change);
    assert!(told.is_left(&keys[1].into()));
}

#[test]
fn new_default_account_replaces_only_an_empty_one() {
    let path = "serviceaccounts/n/default";
    for (fields, expected) in [
        ("", Decision::SkipDerived),
        (
            r#","imagePullSecrets":[{"name":"s"}]"#,
            Decision::Leave(Reason::Displaced),
        ),
    ] {
        let mut cluster = Cluster::default();
        cluster.put(path, "", fields);
        cluster.delete_by_mistake(&[path]);
        cluster.put_value(path, r#"{"metadata":{"uid":"new"}}"#);
        assert_eq!(decision(&cluster.undo(), path), &expected);
    }
}

#[test]
fn definition_brings_back_what_the_garbage_collector_took_later() {
    let mut cluster = Cluster::default();
    let (widget, owned, other) = ("a.io/widgets/n/w", "secrets/n/owned", "secrets/n/other");
    for path in ["namespaces/n", DEFINITION, widget] {
        cluster.put(path, "", "");
    }
    cluster.put(owned, &controlled_by(widget), "");
    cluster.put("configmaps/n/c", &controlled_by(owned), "");
    cluster.put(other, &controlled_by("another"), "");
    cluster.delete_by_mistake(&[widget, DEFINITION]);
    for path in [owned, other, "configmaps/n/c"] {
        cluster.delete(path);
    }
    let definition = Container::Definition("widgets.a.io".to_owned());
    cluster.undo.selection = Some(Selection::Container(Registry::default(), definition));
    cluster.undo();
    let expected = [DEFINITION, widget, owned, "configmaps/n/c"];
    assert_eq!(cluster.written(), expected);
    // Once its owner is back, the deletion of an object is another act.
    cluster.put("secrets/n/later", &controlled_by(widget), "");
    cluster.delete("secrets/n/later");
    cluster.undo();
    assert_eq!(cluster.written(), expected);
}

#[test]
fn deletions_in_excepted_revisions_stay() {
    let mut cluster = Cluster::default();
    let paths = ["secrets/n/a", "secrets/n/b", "secrets/n/c"];
    for path in paths {
        cluster.put(path, "", "");
    }
    cluster.delete_by_mistake(&paths);
    cluster.undo.except = (cluster.undo.options.target + 2)
        .to_string()
        .parse()
        .unwrap();
    cluster.undo();
    assert_eq!(cluster.written(), [paths[0], paths[2]]);
}

#[test]
fn mass_change_goes_back_past_later_statuses_and_spares_all_else() {
    let mut cluster = Cluster::default();
    let put = |cluster: &Cluster, name: &str, replicas: u32, status: u32| {
        let fields = format!(r#","kind":"Deployment","spec":{replicas},"status":{status}"#);
        cluster.put(&format!("deployments/n/{name}"), "", &fields);
    };
    for name in ["scaled", "scaled-again", "busy", "deleted"] {
        put(&cluster, name, 3, 3);
    }
    cluster.begin_mistake();
    put(&cluster, "scaled", 0, 3);
    put(&cluster, "busy", 3, 2);
    put(&cluster, "new", 1, 0);
    cluster.delete("deployments/n/deleted");
    put(&cluster, "scaled-again", 0, 3);
    cluster.undo.until = Some(cluster.memory.data.borrow().revision);
    cluster.undo.only_changed = true;
    put(&cluster, "scaled", 0, 0);
    put(&cluster, "scaled-again", 5, 0);
    let told = cluster.undo();
    let left = Decision::Leave(Reason::ChangedLater);
    assert_eq!(decision(&told, "deployments/n/scaled-again"), &left);
    put(&cluster, "scaled", 3, 1);
    assert_eq!(cluster.undo().preview.len(), 1);
    assert_eq!(cluster.written(), ["deployments/n/scaled"]);
}

#[test]
fn claim_that_was_created_again_is_left_without_the_advice_of_a_manifest() {
    let mut cluster = Cluster::default();
    let path = "persistentvolumeclaims/n/data";
    cluster.put(path, "", "");
    cluster.delete_by_mistake(&[path]);
    cluster.put_value(path, r#"{"metadata":{"uid":"new"}}"#);
    let reason = Reason::ClaimIsDisplaced;
    assert!(!reason.leaves_manifest());
    assert_eq!(decision(&cluster.undo(), path), &Decision::Leave(reason));
}
