//! The page on undo in Kubernetes, under a real control plane.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fs, thread};

use quorate_integration_tests::Binary;
use serde_json::{Value, json};

use super::control_plane::ControlPlane;
use super::page::{Block, blocks};
use super::site::{Site, free_url};
use super::undo::{compact, paste_last_command};
use crate::assertions::assert_has;
use crate::machine::share_machine;

const PAGE: &str = include_str!("../../../../docs/operate/undo-kubernetes.md");
/// Time in which the controllers would have replaced or collected an object.
const SETTLING: Duration = Duration::from_secs(60);
const SHORT_SETTLING: Duration = Duration::from_secs(15);
const PODS: usize = 22;
const USERS: usize = 200;
/// Objects that controllers create again, and those that they may replace in a namespace that exists.
const DERIVED: [&str; 2] = ["Pod", "ConfigMap kube-root-ca.crt"];
const REPLACED: [&str; 3] = [DERIVED[0], DERIVED[1], "ReplicaSet"];

/// Returns the UID and the content of each object in the namespace, by its kind and name.
fn objects(site: &Site) -> BTreeMap<String, Value> {
    let list =
        site.sh("kubectl -n shop get -o json deploy,sts,rs,pods,svc,pvc,secrets,cm,sa,widgets");
    let list: Value = list.parse().unwrap();
    let describe = |object: &Value| {
        let metadata = &object["metadata"];
        let name = [&object["kind"], &metadata["name"]].map(|text| text.as_str().unwrap());
        let content = json!([metadata["uid"], object["spec"], object["data"]]);
        (name.join(" "), content)
    };
    list["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(describe)
        .collect()
}

/// Asserts that the objects are the `expected` ones. With `may_differ`, the objects of these kinds are only counted.
#[track_caller]
fn assert_objects(site: &Site, expected: &BTreeMap<String, Value>, may_differ: &[&str]) {
    let summarize = |objects: &BTreeMap<String, Value>| {
        let line = |(name, content): (&String, &Value)| {
            let kind = may_differ.iter().find(|kind| name.starts_with(**kind));
            kind.map_or(format!("{name} {content}"), ToString::to_string)
        };
        Vec::from_iter(objects.iter().map(line))
    };
    assert_eq!(summarize(&objects(site)), summarize(expected));
}

/// Returns a block of the page for an API server with another prefix, as the page says.
fn with_prefix(block: Block, prefix: &str) -> Block {
    let flags = format!("'shop' --etcd-prefix '{prefix}/'");
    let adapt = |text: &str| text.replace("/registry", prefix).replace("'shop'", &flags);
    let script = format!("{} --etcd-prefix {prefix}", adapt(block.script).trim());
    match prefix {
        "/registry" => block,
        _ => Block {
            script: script.leak(),
            shown: adapt(block.shown).leak(),
        },
    }
}

fn follow_page(site: &mut Site, prefix: &str) {
    let [history, undo, undo_definition, versions, manifests] =
        blocks(PAGE).map(|block| with_prefix(block, prefix));
    let mut plane = ControlPlane::start(site, prefix);
    site.set_from("ETCD_BACKUP_URL", "echo $BACKUP_URL");
    fs::write(site.path("widgets.yaml"), include_str!("widgets.yaml")).unwrap();
    fs::write(site.path("shop.yaml"), include_str!("shop.yaml")).unwrap();
    site.sh(
        "kubectl create -f widgets.yaml; kubectl wait --for condition=Established -f widgets.yaml",
    );
    site.sh("kubectl create namespace shop; kubectl -n shop create -f shop.yaml");
    let count_pods = "kubectl -n shop get pods -o name | wc -l".into();
    site.wait_for(&PODS.to_string(), &count_pods);
    let expected = objects(site);
    site.set("USERS", &USERS.to_string());
    site.sh(r#"for n in $(seq $USERS); do
            echo '{"apiVersion":"rbac.authorization.k8s.io/v1","kind":"RoleBinding","metadata":{"name":"u'$n'"},
                "roleRef":{"kind":"ClusterRole","name":"view"},"subjects":[{"kind":"User","name":"u'$n'"}]}'
        done | kubectl -n shop create --validate=false -f -"#);

    site.sh("kubectl delete namespace shop --timeout 120s");
    compact(site);
    site.sh("kubectl create configmap later; kubectl create secret generic later");
    let events = site.sh("quoratectl events --endpoints ${SHADOW:-$ETCDCTL_ENDPOINTS}");
    assert_eq!(events.matches("  deletion  ").count(), 1, "{events}");
    let command = site.run(&history);
    let (_, command) = command.rsplit_once("to undo it: ").unwrap();
    let pods = format!("{PODS}  {prefix}/pods/shop/*");
    assert_has(&events, &[command.lines().next().unwrap(), &pods]);
    apply_manifests(site, &manifests);
    let output = site.run(&undo);
    assert_has(&output, &["the volume deleted-volume"]);
    thread::sleep(SETTLING);
    assert_objects(site, &expected, &DERIVED);
    assert_users_are_authorized(site);
    site.sh(
        "kubectl get configmap later; kubectl -n shop create role probe --verb get --resource pods",
    );

    site.sh("kubectl -n shop delete deployment web --cascade=foreground");
    compact(site);
    let output = site.run(&history);
    paste_last_command(site, &output);

    site.sh("kubectl -n shop patch configmap settings -p '{\"data\":{\"color\":\"red\"}}'; kubectl delete -f widgets.yaml");
    compact(site);
    site.run(&undo_definition);
    let output = site.run(&versions);
    paste_last_command(site, &output);
    thread::sleep(SHORT_SETTLING);
    assert_objects(site, &expected, &REPLACED);

    // The controller creates a ReplicaSet with the same name.
    site.sh("kubectl -n shop delete replicaset --all; sleep 5");
    let output = site.run(&history);
    paste_last_command(site, &output);
    thread::sleep(SHORT_SETTLING);
    assert_objects(site, &expected, &REPLACED);
    undo_running_deletion(site, &undo);
    refuse_taken_address(site);
    plane.assert_running();
    plane.restart_api_server(site);
}

/// Lets the API server take the objects of the deleted namespace in another one. It only validates those that are no ConfigMaps.
fn apply_manifests(site: &mut Site, manifests: &Block) {
    site.run(manifests);
    site.sh("kubectl apply -f old.yaml; kubectl -n shop-old get configmap settings");
    let all = site.sh(
        "{ quoratectl history --manifests -n shop --etcd-prefix $ETCD_PREFIX --to-namespace shop-old || true; } > all.yaml
        kubectl apply --dry-run=server -f all.yaml",
    );
    let kinds = [
        "deployment.apps/",
        "statefulset.apps/",
        "service/fixed",
        "widget.",
        "rolebinding.",
    ];
    assert_has(&all, &kinds);
}

/// Checks what the API server believes, and that a watcher that resumes after any binding gets all others.
fn assert_users_are_authorized(site: &Site) {
    let revisions = "kubectl -n shop get rolebindings -o custom-columns=:metadata.resourceVersion --no-headers | sort -u | wc -l";
    assert_eq!(site.sh(revisions).trim(), USERS.to_string());
    let reviews = site.sh(r#"for n in $(seq $USERS); do
            echo '{"apiVersion":"authorization.k8s.io/v1","kind":"SubjectAccessReview",
                "spec":{"user":"u'$n'","resourceAttributes":{"namespace":"shop","verb":"list","resource":"pods"}}}'
        done | kubectl create --validate=false -f - -o jsonpath='{.status.allowed} '"#);
    assert_eq!(reviews.matches("true").count(), USERS, "{reviews}");
}

fn refuse_taken_address(site: &mut Site) {
    site.set_from(
        "BEFORE",
        r#"quoratectl get x -w fields | sed -n 's/"Revision" : //p'"#,
    );
    site.sh("kubectl -n shop delete service fixed; kubectl create service clusterip later --tcp 80 --clusterip 10.96.0.77");
    let undo = "! quoratectl undo --namespace shop --etcd-prefix $ETCD_PREFIX --only-deleted --to-revision $BEFORE --yes";
    assert_has(&site.sh(undo), &["10.96.0.77 now belongs to"]);
}

/// Undoes the deletion of the namespace while its controller is at work.
fn undo_running_deletion(site: &mut Site, undo: &Block) {
    site.sh(r#"seq -f '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"c%g"}}' 300 | kubectl -n shop create --validate=false -f -"#);
    let list =
        "kubectl -n shop get cm,secrets,deploy,sts,widgets -o custom-columns=:kind,:metadata.name";
    let before = site.sh(list);
    site.sh("kubectl delete namespace shop --wait=false
        while kubectl -n shop get configmap c1; do :; done");
    site.sh(undo.script);
    thread::sleep(SHORT_SETTLING);
    assert_eq!(site.sh(list), before);
}

#[test]
#[ignore = "needs Kubernetes: cargo xtask kubernetes"]
fn mistakes_are_undone_on_quorate() {
    let _turn = share_machine();
    let mut site = Site::new(3, false);
    site.serve_all(&"quorate $FLAGS --backup-url $BACKUP_URL".into());
    follow_page(&mut site, "/registry");
}

#[test]
#[ignore = "needs Kubernetes and a real etcd: cargo xtask kubernetes"]
fn mistakes_are_undone_on_etcd_with_a_shadow() {
    let _turn = share_machine();
    let mut site = Site::new(1, false);
    site.set(
        "ETCD",
        &Binary::etcd().unwrap().path().display().to_string(),
    );
    site.serve_all(&"exec $ETCD $FLAGS".into());
    site.set_from("SOURCE", "echo $ETCDCTL_ENDPOINTS");
    site.set("SHADOW", &free_url());
    site.set("PEER_URL", &free_url());
    let [start, ..] = blocks::<5>(include_str!("../../../../docs/start/shadow.md"));
    let mut shadow = site.spawn("quorate", &start, "shadow.log");
    shadow.wait_ready().unwrap();
    follow_page(&mut site, "/kubernetes.io");
}
