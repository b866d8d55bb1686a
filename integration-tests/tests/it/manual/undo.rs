//! Tests of the keys that `history` and `rollback` select, with the commands that they print.

use super::page::blocks;
use super::site::{Site, free_url};
use crate::assertions::assert_has;
use crate::machine::share_machine;

const ALL_KEYS: &str = "quoratectl get --prefix '' | paste -sd ' '";

/// Runs the last command that an output has, and returns its output.
pub(super) fn paste_last_command(site: &mut Site, output: &str) -> String {
    set_last_command(site, output);
    site.sh(r#"eval "quoratectl $COMMAND --yes""#)
}

/// Works like [`paste_last_command`] for a command that must fail.
fn paste_failing_command(site: &mut Site, output: &str) -> String {
    set_last_command(site, output);
    site.sh(r#"! eval "quoratectl $COMMAND --yes""#)
}

fn set_last_command(site: &mut Site, output: &str) {
    let (_, command) = output.rsplit_once("quoratectl ").unwrap();
    site.set("COMMAND", command.lines().next().unwrap());
}

/// Waits until the archive has all writes, and compacts them.
pub(super) fn compact(site: &mut Site) {
    let put = r#"quoratectl put marker 1 -w fields | sed -n 's/"Revision" : //p'"#;
    site.set_from("REVISION", put);
    let is_archived = r#"quoratectl backup status --url $BACKUP_URL |
        awk -v wanted=$REVISION '/newest entry/ && $4 + 0 >= wanted { print "archived" }'"#;
    site.wait_for("archived", &is_archived.into());
    site.sh("quoratectl compaction $REVISION");
}

#[test]
fn deletions_in_many_revisions_are_found_in_the_archive_and_undone() {
    let _turn = share_machine();
    let mut site = Site::new(1, false);
    site.serve_all(&"quorate $FLAGS --backup-url $BACKUP_URL".into());
    compact(&mut site);
    site.sh("for key in 1 2 3 4; do quoratectl put /a/$key old; done
        lease=$(quoratectl lease grant 600 | cut -d ' ' -f 2)
        quoratectl put /a/lock 1 --lease $lease
        quoratectl del /a/1; quoratectl put /a/4 between; quoratectl lease revoke $lease; quoratectl del /a/2; quoratectl del /a/3
        quoratectl put /a/3 later");
    compact(&mut site);
    let blind = site.sh("quoratectl history '/a/*'");
    assert_has(
        &blind,
        &["No changes found", "is compacted", "writes it to file://"],
    );

    let output = site.sh("quoratectl history '/a/*' --url $BACKUP_URL");
    assert_has(
        &output,
        &["deleted 3 keys", "3  /a/*", "changed /a/4", "not shown: 2"],
    );
    let earlier = site.sh("quoratectl history --prefix /a/ --url $BACKUP_URL --until 1h");
    assert_has(&earlier, &["No changes found"]);
    let versions = site.sh("quoratectl history /a/1 --url $BACKUP_URL");
    assert_has(
        &versions,
        &[": deleted", ": created", "old", "--exact '/a/1'"],
    );

    let unreadable = site.sh("quoratectl history /a/4 --url file:///missing/archive 2>&1");
    assert_has(&unreadable, &["the archive cannot be read", "between"]);

    let undone = paste_failing_command(&mut site, &output);
    assert_has(&undone, &["left   /a/3: it was changed later"]);
    assert_eq!(
        site.sh(ALL_KEYS),
        "/a/1 old /a/2 old /a/3 later /a/4 between marker 1\n"
    );
}

#[test]
fn key_and_pattern_select_nothing_else() {
    let _turn = share_machine();
    let site = Site::start(1);
    site.sh("for key in /r/a/shop/1 /r/a/shop/10 /r/a/shop2/1 /r/b/shop/1 '/s/*1' /s/2; do quoratectl put \"$key\" v; done
        quoratectl del --prefix /");
    assert_eq!(site.sh("quoratectl ls"), "");
    site.sh("quoratectl undo --exact /r/a/shop/1 --to-revision 8 --yes");
    assert_eq!(site.sh(ALL_KEYS), "/r/a/shop/1 v\n");
    site.sh("quoratectl undo '/r/*/shop/*' --to-revision 8 --yes; quoratectl undo '/s/*' --to-revision 8 --yes");
    assert_eq!(
        site.sh(ALL_KEYS),
        "/r/a/shop/1 v /r/a/shop/10 v /r/b/shop/1 v /s/*1 v\n"
    );
    assert_eq!(
        site.sh("quoratectl ls; quoratectl ls /r; quoratectl ls /s/"),
        "/r/\n/s/\n/r/a/\n/r/b/\n/s/*1\n"
    );
    let nothing = site.sh("! quoratectl undo '/r/*/none/' --to-revision 8 --yes 2>&1");
    assert_has(&nothing, &["no key matches /r/*/none/"]);
}

#[test]
fn recreated_key_gets_its_old_value_without_a_deletion() {
    let _turn = share_machine();
    let site = Site::start(1);
    site.sh("quoratectl del $KEY; quoratectl put $KEY another");
    let output = site.sh("quoratectl undo $KEY --to-revision 2 --yes");
    assert_has(&output, &["change /app/config", "Keys rolled back: 1"]);
    let fields = site.sh("quoratectl get $KEY -w fields");
    assert_has(&fields, &["first", r#""CreateRevision" : 4"#]);
}

#[test]
fn lock_stays_unless_leases_are_asked_for_and_the_reversal_spares_later_keys() {
    let _turn = share_machine();
    let mut site = Site::start(1);
    site.sh("quoratectl put $KEY bad
        quoratectl put /app/lock 1 --lease $(quoratectl lease grant 600 | cut -d ' ' -f 2)");
    let output = site.sh("quoratectl undo /app/ --to-revision 2 --yes");
    assert_has(&output, &["skip   /app/lock", "Keys rolled back: 1"]);
    site.sh("quoratectl put /app/later 1");
    paste_last_command(&mut site, &output);
    assert_eq!(
        site.sh(ALL_KEYS),
        "/app/config bad /app/later 1 /app/lock 1\n"
    );
    site.sh("quoratectl undo /app/ --to-revision 2 --with-leases --yes");
    assert_eq!(site.sh(ALL_KEYS), "/app/config first\n");
}

#[test]
fn objects_of_an_undo_and_of_an_import_share_no_revision() {
    let _turn = share_machine();
    let site = Site::start(1);
    let counts = site.sh(
        r#"for name in a b c; do quoratectl put /registry/configmaps/shop/$name "{\"metadata\":{\"uid\":\"$name\"}}"; done > /dev/null
        count() { quoratectl get --prefix /registry/ -w fields | grep ModRevision | sort -u | wc -l; }
        { quoratectl export /registry/ > objects; quoratectl del --prefix /registry/; quoratectl import objects; } > /dev/null
        count
        { quoratectl del --prefix /registry/; quoratectl undo /registry/ --to-revision 5 --yes; } > /dev/null
        count"#,
    );
    assert_eq!(counts, "3\n3\n");
}

#[test]
fn name_that_fits_several_deletions_gets_a_command_for_each() {
    let _turn = share_machine();
    let mut site = Site::start(1);
    site.sh(
        r#"object() { quoratectl put /registry/$1 "{\"metadata\":{\"uid\":\"$2\"${3-}}}"; }
        object namespaces/shop first; object deployments/shop/retired r
        object namespaces/shop first ',"deletionTimestamp":"t"'
        quoratectl del /registry/deployments/shop/retired; quoratectl del /registry/namespaces/shop
        object namespaces/shop second; object deployments/shop/web w
        quoratectl del /registry/deployments/shop/web"#,
    );
    let several = site.sh("! quoratectl undo --namespace shop --namespace other --yes 2>&1");
    assert_has(&several, &["needs one name"]);
    let output = site.sh("! quoratectl undo --namespace shop --yes 2>&1");
    assert_has(
        &output,
        &[
            "fits several deletions",
            "--to-revision 4 --until-revision 7",
        ],
    );
    paste_last_command(&mut site, &output);
    let keys = site.sh(ALL_KEYS);
    assert!(
        keys.contains("shop/web") && !keys.contains("retired"),
        "{keys}"
    );
}

#[test]
fn shadow_sends_the_operator_to_its_source() {
    let _turn = share_machine();
    let mut site = Site::start(1);
    site.set("SHADOW", &free_url());
    site.set("PEER_URL", &free_url());
    site.set_from("SOURCE", "echo $ETCDCTL_ENDPOINTS");
    let [start, ..] = blocks::<5>(include_str!("../../../../docs/start/shadow.md"));
    let mut shadow = site.spawn("quorate", &start, "shadow.log");
    shadow.wait_ready().unwrap();
    site.sh("quoratectl del $KEY");
    let history = "ETCDCTL_ENDPOINTS=$SHADOW quoratectl history '/app/*'".into();
    site.wait_for("write to its source", &history);
    let refusal =
        site.sh("! ETCDCTL_ENDPOINTS=$SHADOW quoratectl undo /app/ --to-revision 2 --yes 2>&1");
    assert!(!refusal.contains("promote"), "{refusal}");
    site.set("ETCDCTL_ENDPOINTS", "");
    assert_has(
        &paste_last_command(&mut site, &refusal),
        &["rolled back: 1"],
    );
    site.wait_for("first", &"quoratectl --endpoints $SHADOW get $KEY".into());
}

#[test]
fn undo_of_a_stuck_namespace_keeps_later_writes_and_can_be_repeated() {
    let _turn = share_machine();
    let mut site = Site::start(1);
    site.sh(
        r#"object() { quoratectl put /registry/$1 "{\"metadata\":{\"uid\":\"$1\"${2-}}}"; }
        for path in namespaces/shop secrets/shop/s secrets/shop/unwanted configmaps/shop/c; do object $path; done
        object namespaces/shop ',"deletionTimestamp":"t"'
        quoratectl del /registry/secrets/shop/s
        object configmaps/shop/c ',"later":1'
        object namespaces/shop
        quoratectl del /registry/secrets/shop/unwanted"#,
    );
    // The later deletion may be the rest of a pass, or the work of a user.
    let choices = site.sh("! quoratectl undo --namespace shop --yes 2>&1");
    assert_has(&choices, &["fits several deletions", "was stopped"]);
    let (up_to_stop, _) = choices.split_once("Somebody").unwrap();
    let output = paste_last_command(&mut site, up_to_stop);
    assert_has(&output, &["1 to create, 0 to change"]);
    assert_has(&site.sh(ALL_KEYS), &["secrets/shop/s", "later"]);
    let output = paste_last_command(&mut site, &choices);
    assert_has(&output, &["create /registry/secrets/shop/unwanted"]);
}

#[test]
fn pass_during_the_prompt_gives_a_new_plan() {
    let _turn = share_machine();
    let site = Site::start(1);
    let output = site.sh(
        r#"object() { quoratectl put /registry/$1 "{\"metadata\":{\"uid\":\"$1\"${2-}}}"; }
        for path in namespaces/shop secrets/shop/s; do object $path; done
        object namespaces/shop ',"deletionTimestamp":"t"'
        await_prompt() { until [ "$(grep -c y/N prompts)" = $1 ]; do sleep 0.05; done; }
        answer() {
            await_prompt 1
            quoratectl del /registry/secrets/shop/s > /dev/null
            object namespaces/shop ',"deletionTimestamp":"t","passes":1' > /dev/null
            echo y
            await_prompt 2
            echo y
        }
        touch prompts
        answer | quoratectl undo --namespace shop 2> prompts"#,
    );
    let (_, second) = output.split_once("This is the new plan").unwrap();
    assert_has(second, &["1 to create, 1 to change", "rolled back: 2"]);
    assert!(!output.contains("left"), "{output}");
}

#[test]
fn undo_of_a_running_deletion_brings_back_what_is_deleted_after_the_stop() {
    let _turn = share_machine();
    let site = Site::start(1);
    let output = site.sh(
        r#"object() { quoratectl put /registry/$1 "{\"metadata\":{\"uid\":\"$1\"${2-}}}"; }
        for path in namespaces/shop secrets/shop/first secrets/shop/late configmaps/shop/patched; do object $path; done
        object namespaces/shop ',"deletionTimestamp":"t"'
        quoratectl del /registry/secrets/shop/first
        object configmaps/shop/patched ',"later":1'
        quoratectl del /registry/configmaps/shop/patched
        finish_pass() {
            while quoratectl get /registry/namespaces/shop | grep -q deletionTimestamp; do sleep 0.05; done
            object pods/shop/substitute
            quoratectl del /registry/pods/shop/substitute
            quoratectl del /registry/secrets/shop/late
        }
        finish_pass &
        quoratectl undo --namespace shop --yes 2>&1 || echo failed
        wait"#,
    );
    assert_has(
        &output,
        &[
            "has not finished its pass",
            "rerun the command with --only-deleted",
            "failed",
            "has not ended",
            "create /registry/secrets/shop/late",
            "rolled back: 4",
        ],
    );
    let keys = site.sh(ALL_KEYS);
    assert_has(&keys, &["shop/first", "shop/late", "shop/patched"]);
    assert!(
        !keys.contains("substitute") && !keys.contains("later"),
        "{keys}"
    );
}

#[test]
fn compaction_after_the_stop_of_a_deletion_does_not_deny_the_writes() {
    let _turn = share_machine();
    let site = Site::start(1);
    let output = site.sh(
        r#"object() { quoratectl put /registry/$1 "{\"metadata\":{\"uid\":\"$1\"${2-}}}"; }
        for path in namespaces/shop secrets/shop/first; do object $path; done
        object namespaces/shop ',"deletionTimestamp":"t"'
        quoratectl del /registry/secrets/shop/first
        compact_after_stop() {
            while quoratectl get /registry/namespaces/shop | grep -q deletionTimestamp; do sleep 0.05; done
            quoratectl compaction 5
        }
        compact_after_stop &
        quoratectl undo --namespace shop --yes 2>&1 || echo failed
        wait"#,
    );
    assert_has(&output, &["failed", "is incomplete", "may be missing"]);
    assert!(!output.contains("nothing was changed"), "{output}");
}

#[test]
fn rest_of_a_stopped_deletion_is_undone_only_in_its_namespace_and_not_for_ever() {
    let _turn = share_machine();
    let site = Site::start(1);
    let output = site.sh(
        r#"object() { quoratectl put /registry/$1 "{\"metadata\":{\"uid\":\"$1\"${2-}}}"; }
        for path in namespaces/shop secrets/other/s secrets/shop/{unwanted,taken}; do object $path; done
        object secrets/shop/ending ',"deletionTimestamp":"t"'
        quoratectl put /registry/secrets/shop/encrypted k8s:enc:intact
        object secrets/shop/young
        object namespaces/shop ',"deletionTimestamp":"t"'
        quoratectl put /registry/secrets/shop/encrypted k8s:enc:terminating
        quoratectl del /registry/secrets/shop/encrypted
        quoratectl del /registry/secrets/shop/ending
        finish_pass() {
            while quoratectl get /registry/namespaces/shop | grep -q deletionTimestamp; do sleep 0.05; done
            for path in other/s shop/young; do quoratectl del /registry/secrets/$path; done
            quoratectl del /registry/secrets/shop/taken
            quoratectl put /registry/secrets/shop/taken '{"metadata":{"uid":"another"}}'
            until [ -e done ]; do
                for path in ending unwanted; do quoratectl del /registry/secrets/shop/$path; done
                sleep 0.2
            done
        }
        finish_pass > /dev/null &
        timeout 50 quoratectl undo /registry/ --only-deleted --to-revision 8 --with-unreadable --yes || echo failed
        touch done
        wait"#,
    );
    assert_has(
        &output,
        &[
            "shop/unwanted: it was deleted again",
            "shop/taken: another object has its name",
            "Keys rolled back",
            "failed",
        ],
    );
    let keys = site.sh(ALL_KEYS);
    assert_has(&keys, &["shop/young", "k8s:enc:intact"]);
    assert!(!keys.contains("other/s"), "{keys}");
}

#[test]
fn deleted_keys_that_somebody_has_written_since_stay_as_they_are() {
    let _turn = share_machine();
    let mut site = Site::start(1);
    site.sh("for key in 1 2 3 4; do quoratectl put /a/$key old; done
        quoratectl put /a/lock 1 --lease $(quoratectl lease grant 600 | cut -d ' ' -f 2)
        quoratectl del /a/1; quoratectl put /a/1 between; quoratectl del /a/lock
        for key in 2 3 4; do quoratectl del /a/$key; done");
    let history = site.sh("quoratectl history '/a/*'");
    let output = paste_failing_command(&mut site, &history);
    assert_has(
        &output,
        &["3 to create, 0 to change", "left   /a/1", "skip   /a/lock"],
    );

    site.sh("quoratectl put /a/2 later; quoratectl del /a/3");
    let expected = "/a/1 between /a/2 later /a/4 old /app/config first\n";
    paste_failing_command(&mut site, &history);
    assert_eq!(site.sh(ALL_KEYS), expected);
    site.sh("! quoratectl undo --exact /a/2 --only-deleted --to-revision 6 --yes");
    assert_eq!(site.sh(ALL_KEYS), expected);
}

#[test]
fn reversal_warns_of_the_writes_of_other_clients() {
    let _turn = share_machine();
    let site = Site::start(1);
    // The command pauses after it has written an account.
    let output = site.sh(r#"KEY=/registry/serviceaccounts/shop/a
        quoratectl put $KEY '{"metadata":{"uid":"a"}}'
        quoratectl put /registry/configmaps/shop/c '{"metadata":{"uid":"c"}}'
        quoratectl del --prefix /registry/
        timeout 30 sh -c "until quoratectl get $KEY | grep -q uid; do sleep 0.1; done; quoratectl put /outside 1; quoratectl put ${KEY}2 1" &
        quoratectl undo /registry/ --only-deleted --to-revision 4 --yes
        wait"#);
    assert_has(
        &output,
        &["also undoes the writes of other clients to 1 keys"],
    );
}

#[test]
fn killed_undo_leaves_no_key_deleted() {
    let _turn = share_machine();
    let site = Site::start(1);
    let counts = site.sh(
        r#"fill() { for part in $(seq 20); do { echo; seq -f "put /a/$part/%g $1" 100; echo; echo; } | quoratectl txn; done; }
        count() { quoratectl get --prefix /a/ --keys-only | grep -c a; }
        revision() { quoratectl get marker -w fields | sed -n 's/"Revision" : //p'; }
        { fill old; quoratectl del --prefix /a/; fill new; } > /dev/null
        for round in 1 2 3 4; do
            before=$(revision)
            quoratectl undo /a/ --to-revision 22 --yes > output 2>&1 &
            until [ $(revision) -gt $before ] || grep -q '0 to change, 0' output; do :; done
            kill -9 $! 2> /dev/null || true
            wait $! || true
            count
        done"#,
    );
    assert_eq!(counts, "2000\n".repeat(4));
}

#[test]
fn dependent_that_is_collected_each_time_is_named() {
    let _turn = share_machine();
    let site = Site::start(1);
    let output = site.sh(r#"KEY=/registry/configmaps/shop/c
        quoratectl put $KEY '{"metadata":{"uid":"c","ownerReferences":[{"uid":"d"}]}}'
        quoratectl del $KEY
        timeout 50 sh -c "until [ -e done ]; do quoratectl del $KEY > /dev/null; sleep 0.1; done" &
        quoratectl undo --exact $KEY --to-revision 3 --yes || echo failed
        touch done
        wait"#);
    assert_has(&output, &["shop/c: it was deleted again", "failed"]);
}

#[test]
fn history_reads_up_to_a_damaged_or_missing_segment() {
    let _turn = share_machine();
    let mut site = Site::new(1, false);
    site.serve_all(&"quorate $FLAGS --backup-url $BACKUP_URL".into());
    compact(&mut site);
    for key in ["early", "lost", "after"] {
        site.set("KEY", key);
        site.sh("quoratectl put /a/$KEY v");
        compact(&mut site);
    }
    site.sh("quoratectl put /a/recent v; cp -r ${BACKUP_URL#file://} copy");
    let history = "quoratectl history --prefix /a/ --url file://$PWD/copy";
    let last = site.sh("find copy -path '*/log/*' -type f | sort | tail -n 1");
    site.set("LAST", last.trim());
    for fault in [": > $LAST", "rm $LAST"] {
        site.sh(fault);
        let output = site.sh(history);
        assert_has(&output, &["/a/early", "/a/recent"]);
    }
}

#[test]
fn definition_comes_back_with_dependents_and_names_the_other_deletions_of_that_time() {
    let _turn = share_machine();
    let mut site = Site::new(1, false);
    site.serve_all(&"quorate $FLAGS".into());
    site.sh(r#"put() { quoratectl put /registry/$1 '{"apiVersion":"v1","kind":"'$2'","metadata":{"uid":"'$1'"'${3-}'}}'; }
        definition=apiextensions.k8s.io/customresourcedefinitions/widgets.a.io
        versions='},"spec":{"versions":[{"name":"v1"}]'
        put $definition Definition $versions; put namespaces/n Namespace; put a.io/widgets/n/w Widget; put clusterroles/r ClusterRole
        put secrets/n/s Secret ',"namespace":"n","ownerReferences":[{"uid":"a.io/widgets/n/w"}]'
        put $definition Definition ',"deletionTimestamp":"t"'$versions
        for path in a.io/widgets/n/w clusterroles/r $definition secrets/n/s; do quoratectl del /registry/$path; done"#);
    let other = "At the same time, somebody deleted /registry/clusterroles/r in revision 9";
    assert_has(&site.sh("quoratectl history --crd widgets.a.io"), &[other]);

    let manifests = "quoratectl history --manifests --crd widgets.a.io --kind secret";
    site.set("MANIFESTS", manifests);
    let refused = site.sh("! $MANIFESTS 2>&1");
    assert_has(
        &refused,
        &["left   /registry/secrets/n/s: add --show-secrets"],
    );
    let moved = site.sh("$MANIFESTS --show-secrets --to-namespace m 2>/dev/null");
    assert_eq!(
        moved,
        "---\napiVersion: v1\nkind: Secret\nmetadata:\n  namespace: m\n"
    );

    let output = site.sh("quoratectl undo --crd widgets.a.io --yes");
    assert_has(
        &output,
        &["create /registry/secrets/n/s", other, "Keys rolled back: 3"],
    );
}

/// A shell function that writes an object: its path, further fields of its metadata, and those after that.
const PUT_OBJECT: &str = r#"put() { quoratectl put /registry/$1 '{"metadata":{"uid":"'$1'"'"${2-}"'}'"${3-}"'}' > /dev/null; }"#;

#[test]
fn command_for_one_object_passes_its_status_and_brings_back_its_dependents() {
    let _turn = share_machine();
    let mut site = Site::start(1);
    site.set("PUT_OBJECT", PUT_OBJECT);
    let history = site.sh(r#"eval "$PUT_OBJECT"
        put deployments/n/web '' ',"spec":{"replicas":2}'
        put deployments/n/web '' ',"spec":{"replicas":0}'
        put deployments/n/web '' ',"spec":{"replicas":0},"status":{"ready":0}'
        quoratectl history /registry/deployments/n/web"#);
    paste_last_command(&mut site, &history);
    let value = site.sh("quoratectl get /registry/deployments/n/web");
    assert_has(&value, &[r#""replicas":2"#]);

    let history = site.sh(r#"eval "$PUT_OBJECT"
        put minions/a; put csinodes/a ',"ownerReferences":[{"uid":"minions/a"}]'
        quoratectl del /registry/minions/a; quoratectl del /registry/csinodes/a
        quoratectl history /registry/minions/a"#);
    let output = paste_last_command(&mut site, &history);
    assert_has(&output, &["create /registry/csinodes/a", "rolled back: 2"]);
}

#[test]
fn changes_in_a_namespace_are_undone_together_without_the_records_of_helm() {
    let _turn = share_machine();
    let mut site = Site::start(1);
    site.set("PUT_OBJECT", PUT_OBJECT);
    let history = site.sh(r#"eval "$PUT_OBJECT"
        for replicas in 1 0; do
            for path in deployments/n/a secrets/n/sh.helm.release.v1.app.v1 statefulsets/n/b; do
                put $path '' ',"spec":{"replicas":'$replicas'}'
            done
        done
        put statefulsets/n/b '' ',"spec":{"replicas":0},"status":{"ready":0}'
        quoratectl history --namespace n"#);
    assert_has(
        &history,
        &[
            "changed 2 keys",
            "Status updates of objects that are not shown: 1",
        ],
    );
    let output = paste_last_command(&mut site, &history);
    let changed = [
        "change /registry/deployments/n/a",
        "change /registry/statefulsets/n/b",
    ];
    assert_has(&output, &changed);
    assert_has(&output, &["rolled back: 2"]);
}

#[test]
fn undo_of_a_namespace_names_the_whole_of_another_deletion() {
    let _turn = share_machine();
    let mut site = Site::start(1);
    site.set("PUT_OBJECT", PUT_OBJECT);
    let output = site.sh(r#"eval "$PUT_OBJECT"
        put namespaces/n; put configmaps/n/c; put clusterroles/before; put clusterroles/after
        sleep 6
        quoratectl del /registry/clusterroles/before
        quoratectl del /registry/configmaps/n/c
        quoratectl del /registry/clusterroles/after
        quoratectl undo --namespace n --only-deleted --to-revision 7 --until-revision 8 --yes"#);
    let other = "At the same time, somebody deleted 2 keys in revisions 7 to 9";
    assert_has(&output, &[other, "rolled back: 1"]);
}
