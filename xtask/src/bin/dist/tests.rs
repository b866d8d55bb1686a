//! Reads the results for small stand-ins of the programs with the system's `tar`.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::*;
use crate::archive::Tree;
use crate::programs::Library;

fn library(path: &str) -> Library {
    Library {
        path: path.to_owned(),
        bytes: b"library".to_vec(),
        package: None,
    }
}

fn release() -> Release {
    let help_files = ["man/man1/quorate.1", "zsh/site-functions/_quorate"];
    Release {
        seconds: 1_700_000_000,
        architecture: "amd64",
        server: b"server".to_vec(),
        ctl: b"ctl".to_vec(),
        libraries: vec![library("/lib/libc.so.6"), library("/lib/libgcc_s.so.1")],
        glibc_version: Some("2.34".to_owned()),
        help_files: help_files.map(|path| (path.into(), "help".into())).into(),
        notices: BTreeMap::from([("THIRD-PARTY-NOTICES".into(), b"notices".to_vec())]),
        bill: "{}".to_owned(),
    }
}

fn tar(archive: &[u8], args: &[&str]) -> Vec<u8> {
    let mut command = Command::new("tar");
    command.args(["--file=-", "--utc", "--numeric-owner"]);
    command.args(archive.starts_with(b"\x1f\x8b").then_some("--gzip"));
    tools::run(command.args(args), archive).unwrap().stdout
}

fn file(archive: &[u8], path: &str) -> Vec<u8> {
    tar(archive, &["--extract", "--to-stdout", path])
}

fn text(archive: &[u8], path: &str) -> String {
    String::from_utf8(file(archive, path)).unwrap()
}

/// Returns mode, owner and path of each entry, and checks its time.
fn entries(archive: &[u8]) -> Vec<String> {
    let list = String::from_utf8(tar(archive, &["--list", "--verbose"])).unwrap();
    let entry = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        assert_eq!(words[3..5], ["2023-11-14", "22:13"]);
        [&words[..2], &words[5..]].concat().join(" ")
    };
    list.lines().map(entry).collect()
}

fn assert_has(entries: &[String], wanted: &[&str]) {
    for entry in wanted {
        assert!(
            entries.iter().any(|e| e == entry),
            "{entry} in {entries:#?}"
        );
    }
}

fn ar_members(ar: &[u8]) -> Vec<(&str, &[u8])> {
    let mut rest = ar.strip_prefix(b"!<arch>\n").unwrap();
    let mut members = Vec::new();
    while !rest.is_empty() {
        let header = str::from_utf8(&rest[..60]).unwrap();
        assert!(header.ends_with("`\n"));
        let size: usize = header[48..58].trim().parse().unwrap();
        members.push((header[..16].trim(), &rest[60..60 + size]));
        rest = &rest[60 + size + size % 2..];
    }
    members
}

#[test]
fn tar_archive_installs_below_usr_local() {
    let archive = layout::tar_archive(&release()).unwrap();
    let top = release().name();
    let entries: Vec<String> = entries(&archive)
        .iter()
        .map(|entry| entry.replace(&top, "TOP"))
        .collect();
    assert!(entries.iter().all(|entry| entry.contains(" 0/0 TOP/")));
    assert_has(
        &entries,
        &[
            "-rwxr-xr-x 0/0 TOP/bin/quorate",
            "lrwxrwxrwx 0/0 TOP/lib/quorate/bin/etcdutl -> ../../../bin/quoratectl",
            "-rw-r--r-- 0/0 TOP/share/man/man1/quorate.1.gz",
            "-rw-r--r-- 0/0 TOP/share/zsh/site-functions/_quorate",
            "-rw-r--r-- 0/0 TOP/share/doc/quorate/THIRD-PARTY-NOTICES",
            "-rw-r--r-- 0/0 TOP/share/doc/quorate/docs/start/install.md",
        ],
    );
    let unit = text(
        &archive,
        &format!("{top}/lib/systemd/system/quorate.service"),
    );
    assert!(unit.contains("\nExecStart=/usr/local/bin/quorate "));
    assert_eq!(text(&archive, &format!("{top}/bin/quoratectl")), "ctl");
}

#[test]
fn debian_package_owns_no_data_and_no_file_of_etcd() {
    let package = debian::package(&release()).unwrap();
    let [
        ("debian-binary", b"2.0\n"),
        ("control.tar.gz", control),
        ("data.tar.gz", data),
    ] = ar_members(&package)[..]
    else {
        panic!("the package has other members");
    };
    let fields = text(control, "./control");
    assert!(fields.contains("\nDepends: libc6 (>= 2.34), libgcc-s1, "));
    let with_at: Vec<_> = fields.lines().filter(|line| line.contains('@')).collect();
    assert!(
        matches!(with_at[..], [line] if line.starts_with("Maintainer: ") && line.ends_with('>'))
    );
    assert!(!fields.contains("Conflicts"));
    assert_eq!(text(control, "./conffiles"), "/etc/default/quorate\n");
    assert!(
        text(control, "./md5sums").contains("cf1e8c14e54505f60aa10ceb8d5d8ab3  usr/bin/quorate\n")
    );
    for script in ["./postinst", "./prerm", "./postrm"] {
        assert_has(&entries(control), &[&format!("-rwxr-xr-x 0/0 {script}")]);
        tools::run(Command::new("sh").arg("-n"), &file(control, script)).unwrap();
    }
    let entries = entries(data);
    assert_has(
        &entries,
        &[
            "-rw-r--r-- 0/0 ./etc/default/quorate",
            "-rw-r--r-- 0/0 ./usr/share/doc/quorate/changelog.gz",
            "-rw-r--r-- 0/0 ./usr/share/zsh/vendor-completions/_quorate",
        ],
    );
    for foreign in ["./var", "./usr/bin/etcd", "./etc/default/etcd"] {
        assert!(!entries.iter().any(|entry| entry.contains(foreign)));
    }
    let unit = text(data, "./usr/lib/systemd/system/quorate.service");
    assert!(unit.contains("\nExecStart=/usr/bin/quorate "));
    assert!(unit.contains("\nTimeoutStartSec=90\n") && unit.contains(" remote-fs.target\n"));
}

#[test]
fn unknown_library_stops_the_debian_package() {
    let mut release = release();
    release.libraries.push(library("/lib/libssl.so.3"));
    let error = debian::package(&release).unwrap_err().to_string();
    assert_eq!(error, "the Debian package with libssl.so.3 is not known");
}

#[test]
fn image_has_matching_digests_and_a_user_who_owns_the_volume() {
    let archive = image::archive(&release()).unwrap();
    let json = |bytes: &[u8]| serde_json::from_slice::<Json>(bytes).unwrap();
    let digest = |bytes: &[u8]| format!("sha256:{}", tools::checksum("sha256sum", bytes).unwrap());
    let blob = |descriptor: &Json| {
        let name = descriptor["digest"].as_str().unwrap();
        let bytes = file(&archive, &format!("blobs/{}", name.replace(':', "/")));
        assert_eq!(digest(&bytes), name);
        assert_eq!(descriptor["size"], bytes.len());
        bytes
    };
    let manifest = json(&blob(&json(&file(&archive, "index.json"))["manifests"][0]));
    let config = json(&blob(&manifest["config"]));
    let layer = blob(&manifest["layers"][0]);
    let layer = tools::run(Command::new("gzip").arg("-d"), &layer)
        .unwrap()
        .stdout;
    assert_eq!(config["rootfs"]["diff_ids"][0], digest(&layer));
    assert_eq!(config["created"], "2023-11-14T22:13:20Z");
    assert_eq!(config["config"]["User"], "65532:65532");
    assert!(config["config"]["Volumes"]["/var/lib/quorate"].is_object());
    assert_has(
        &entries(&layer),
        &[
            "drwx------ 65532/65532 var/lib/quorate/",
            "drwxrwxrwt 0/0 tmp/",
            "-rwxr-xr-x 0/0 lib/libc.so.6",
            "lrwxrwxrwx 0/0 usr/local/bin/etcd -> quorate",
        ],
    );
}

#[test]
fn image_in_the_layout_of_etcd_has_one_index_for_both_processors() {
    let arm = Release {
        architecture: "arm64",
        libraries: vec![library("/lib/libc.a")],
        glibc_version: None,
        ..release()
    };
    let control = ar_members(&debian::package(&arm).unwrap())[1].1.to_vec();
    assert!(text(&control, "./control").contains("\nDepends: init-system-helpers"));
    let archive = image::etcd_archive(&[release(), arm], b"authorities").unwrap();
    let json = |bytes: Vec<u8>| serde_json::from_slice::<Json>(&bytes).unwrap();
    let blob = |of: &Json| {
        file(
            &archive,
            &format!("blobs/{}", of["digest"].as_str().unwrap().replace(':', "/")),
        )
    };
    let tagged = &json(file(&archive, "index.json"))["manifests"];
    let name = format!("localhost/quorate/etcd:3.7.1-quorate.{VERSION}");
    assert_eq!(tagged[1]["annotations"]["io.containerd.image.name"], name);
    assert_eq!(tagged[0]["digest"], tagged[1]["digest"]);
    let image = &json(blob(&tagged[0]))["manifests"][1];
    assert_eq!(image["platform"]["architecture"], "arm64");
    let manifest = json(blob(image));
    let config = &json(blob(&manifest["config"]))["config"];
    assert!(
        ["User", "Volumes", "Entrypoint"]
            .iter()
            .all(|key| config[key].is_null())
    );
    assert_eq!(config["WorkingDir"], "/var/lib/etcd/");
    let layer = blob(&manifest["layers"][0]);
    assert_eq!(
        text(&layer, "etc/ssl/certs/ca-certificates.crt"),
        "authorities"
    );
    assert!(!entries(&layer).iter().any(|entry| entry.contains("libc.a")));
}

#[test]
fn image_for_other_charts_has_their_user_and_their_scripts() {
    let archive = image::bundled_archive(&[release()], b"authorities").unwrap();
    let json = |bytes: Vec<u8>| serde_json::from_slice::<Json>(&bytes).unwrap();
    let blob = |of: &Json| {
        let digest = of["digest"].as_str().unwrap().replace(':', "/");
        file(&archive, &format!("blobs/{digest}"))
    };
    let mut manifest = json(file(&archive, "index.json"));
    while manifest["layers"].is_null() {
        manifest = json(blob(&manifest["manifests"][0]));
    }
    let config = &json(blob(&manifest["config"]))["config"];
    assert_eq!(config["User"], "1001");
    let entries = entries(&blob(&manifest["layers"][0]));
    for script in [&config["Entrypoint"][0], &config["Cmd"][0]] {
        let link = format!(
            "{} -> /usr/local/bin/quoratectl",
            &script.as_str().unwrap()[1..]
        );
        assert!(
            entries.iter().any(|entry| entry.ends_with(&link)),
            "{entries:?}"
        );
    }
}

#[test]
fn chart_names_this_release() {
    let [tag, _] = image::etcd_tags();
    let chart = chart::archive(0, "registry.example/team").unwrap();
    let versions = format!("\nversion: {VERSION}\nappVersion: {tag}\n");
    assert!(text(&chart, "quorate/Chart.yaml").contains(&versions));
    assert!(text(&chart, "quorate/values.yaml").contains("  registry: registry.example/team\n"));
    assert!(text(&chart, "quorate/alerts.yml").contains("groups:"));
}

#[test]
fn evidence_shows_failed_and_missing_runs() {
    let records = r#"{"kind":"seeds","command":"sim a|b","passed":true,"count":"5 seeds"}
{"kind":"chaos","command":"chaos","passed":false,"count":""}"#;
    let page = evidence_page::page("commit 1", records);
    assert!(
        page.contains("| passed | 5 seeds | `sim a\\|b` |\n"),
        "{page}"
    );
    assert_eq!(
        (
            page.matches("**failed**").count(),
            page.matches("not run").count()
        ),
        (1, 7)
    );
}

#[test]
fn results_are_reproducible_and_replace_the_previous_ones() {
    let make = || {
        results(
            &[release()],
            b"authorities",
            "evidence".to_owned(),
            chart::DEFAULT_REGISTRY,
        )
        .unwrap()
    };
    let made = make();
    assert!(made == make());
    let out = std::env::temp_dir().join(format!("quorate-dist-test-{}", std::process::id()));
    let previous = [
        ("quorate-old.deb", ""),
        ("other", ""),
        (CHECKSUMS, "0  quorate-old.deb\n0  other\n"),
    ];
    write_results(
        &out,
        &previous.map(|(name, text)| (name.into(), text.into())),
    )
    .unwrap();
    write_results(&out, &made).unwrap();
    let checked = tools::text(
        Command::new("sha256sum")
            .current_dir(&out)
            .args(["--check", CHECKSUMS]),
    );
    let kept = ["quorate-old.deb", "other"].map(|name| out.join(name).exists());
    fs::remove_dir_all(&out).unwrap();
    assert_eq!(checked.unwrap().matches(": OK\n").count(), 8);
    assert_eq!(kept, [false, true]);
}

#[test]
fn path_that_does_not_fit_a_tar_header_is_an_error() {
    let mut tree = Tree::default();
    tree.add_file(&"x".repeat(101), "");
    assert!(tree.to_tar(0).unwrap_err().to_string().contains("too long"));
}

#[test]
fn libraries_and_version_of_glibc_are_read() {
    let ldd = "/bin/a:\n\tlinux-vdso.so.1 (0x1)\n\tlibc.so.6 => /lib/libc.so.6 (0x2)\n\t/lib64/ld.so.2 (0x3)\n";
    let paths = Vec::from_iter(programs::parse_ldd(ldd).unwrap());
    assert_eq!(paths, ["/lib/libc.so.6", "/lib64/ld.so.2"]);
    assert!(programs::parse_ldd("\tlibx.so => not found\n").is_err());
    let versions =
        "Name: GLIBC_2.9 Name: GLIBC_2.34 Name: GLIBC_PRIVATE Name: GLIBC_2.3.4 Name: GCC_4.2.0";
    assert_eq!(programs::newest_glibc_version(versions).unwrap(), "2.34");
}

#[test]
fn man_page_of_the_server_has_its_usage_flags_and_commands() {
    let help = |args: &[&str]| {
        Ok(match args {
            ["--help"] => "Usage:\n\n  quorate --a \\\n      --b\n    Starts.\n  quorate gateway start [flags]\n    Forwards.\n\n\
                           Member:\n  --name 'x'\n    .dot.\n    more\n",
            ["gateway", "start", "--help"] => "Flags:\n  --addr\n    Address.\n",
            _ => panic!("{args:?}"),
        }
        .to_owned())
    };
    let page = manual::server_page(&help, "2023-11-14").unwrap();
    for part in [
        ".SH SYNOPSIS\n.TP\n\\fBquorate \\-\\-a \\-\\-b\\fR\nStarts.\n",
        ".SH OPTIONS\n.SS Member\n.TP\n\\fB\\-\\-name \\(aqx\\(aq\\fR\n\\&.dot.\n.br\nmore\n",
        ".SH GATEWAY START\n.SS Flags\n.TP\n\\fB\\-\\-addr\\fR\nAddress.\n",
    ] {
        assert!(page.contains(part), "{part} in {page}");
    }
    let script = manual::server_completion("bash", &help(&["--help"]).unwrap());
    assert_eq!(script, "complete -o default -W ' --name' quorate\n");
}

#[test]
fn man_page_of_the_command_line_has_all_subcommands() {
    let help = |args: &[&str]| {
        Ok(match args {
            ["--help"] => {
                "A client.\n\nKey-value commands\n  lease Leases\n\nUse \"x\" for more.\n"
            }
            ["options"] => "Options:\n\n  -w, --write-out string   the format\n",
            ["lease", "--help"] => {
                "Available Commands:\n  grant   Grants\n\nFlags:\n  -h, --help   help\n"
            }
            ["lease", "grant", "--help"] => "Grants\n\nUsage:\n  quoratectl lease grant <ttl>\n",
            _ => panic!("{args:?}"),
        }
        .to_owned())
    };
    let page = manual::ctl_page(&help, "2023-11-14").unwrap();
    for part in [
        ".TP\n\\fB\\-w, \\-\\-write\\-out string\\fR\nthe format\n",
        ".SS lease grant\nGrants\n.PP\nUsage:\n.br\n\\fBquoratectl lease grant <ttl>\\fR\n",
    ] {
        assert!(page.contains(part), "{part} in {page}");
    }
    assert!(!page.contains("help") && !page.contains("Use "), "{page}");
}

#[test]
fn bill_and_notices_have_the_crates_of_the_programs() {
    let crates = components::read(&components::metadata().unwrap()).unwrap();
    let bill = components::bill(
        &crates,
        &[library("/lib/libc.so.6")],
        "2023-11-14T22:13:20Z",
    );
    let bill: Json = serde_json::from_str(&bill.unwrap()).unwrap();
    let components = bill["components"].as_array().unwrap();
    let find = |key: &str, value: &Json| components.iter().find(|one| one[key] == *value);
    let redb = find("name", &"redb".into()).unwrap();
    assert!(
        redb["purl"]
            .as_str()
            .unwrap()
            .starts_with("pkg:cargo/redb@")
    );
    assert_eq!(redb["hashes"][0]["content"].as_str().unwrap().len(), 64);
    assert!(find("name", &"/lib/libc.so.6".into()).is_some());
    assert!(find("name", &"criterion".into()).is_none());
    for entry in bill["dependencies"].as_array().unwrap() {
        let needed = entry["dependsOn"].as_array().unwrap();
        assert!(needed.iter().all(|id| find("bom-ref", id).is_some()));
        if entry["ref"] == format!("quorate-backend@{VERSION}") {
            assert!(needed.contains(&redb["bom-ref"]));
        }
    }
    let notices = components::crate_notices(&crates).unwrap();
    assert!(notices.contains("\nredb ") && !notices.contains("quorate-backend"));
    // This is the licence of the C library inside the crate of mimalloc.
    assert!(notices.contains("Microsoft Corporation, Daan Leijen"));
}

#[test]
fn unknown_and_incomplete_options_are_refused() {
    let parse = |line: &str| {
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        parse_options(&args, ["--a", "--b"]).map_err(|error| error.to_string())
    };
    assert_eq!(parse("--b x"), Ok([None, Some("x".into())]));
    assert!(parse("--b").unwrap_err().starts_with("--b needs a path"));
    assert!(
        parse("--c x")
            .unwrap_err()
            .starts_with("unknown option --c")
    );
}
