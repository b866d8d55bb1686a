//! The crates in the programs, their licence notices, and the bill of materials.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value as Json, json};
use toml_edit::DocumentMut;

use crate::programs::Library;
use crate::release::VERSION;
use crate::workspace::{cargo, root};
use crate::{Result, tools};

/// Beginnings of the names of files with a licence or a notice, in upper case.
const NOTICE_NAMES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];

/// Direct dependencies of each crate. A crate is written `NAME@VERSION`.
pub(crate) type Graph = BTreeMap<String, BTreeSet<String>>;

/// Crate that is linked into a program.
pub(crate) struct Crate {
    pub(crate) name: String,
    pub(crate) version: String,
    /// SPDX expression.
    pub(crate) license: String,
    pub(crate) authors: Vec<String>,
    pub(crate) folder: PathBuf,
    /// SHA-256 of the file in the registry; `None` for a crate of this repository.
    pub(crate) checksum: Option<String>,
    pub(crate) dependencies: BTreeSet<String>,
}

/// Returns the output of `cargo metadata` for this machine.
pub(crate) fn metadata() -> Result<Json> {
    let mut command = cargo();
    command.args(["metadata", "--format-version=1", "--locked", "--offline"]);
    let text = tools::text(command.arg("--filter-platform=host-tuple"));
    let text = text.map_err(|error| format!("{error}\n`cargo fetch` downloads all crates"))?;
    Ok(serde_json::from_str(&text)?)
}

/// Returns the crates of both programs, without those that only run during the build.
pub(crate) fn read(metadata: &Json) -> Result<Vec<Crate>> {
    let mut tree = cargo();
    tree.args(["tree", "--locked", "--offline", "--prefix=depth"]);
    tree.args(["--edges=normal,no-proc-macro", "--color=never"]);
    tree.args(["--package=quorate-server", "--package=quorate-ctl"]);
    let graph = parse_tree(&tools::text(&mut tree)?)?;
    let lock: DocumentMut = fs::read_to_string(root().join("Cargo.lock"))?.parse()?;
    let locked = lock.get("package").and_then(|all| all.as_array_of_tables());
    let mut checksums = BTreeMap::new();
    for package in locked.into_iter().flatten() {
        let field = |key| package.get(key).and_then(|item| item.as_str());
        checksums.insert((field("name"), field("version")), field("checksum"));
    }
    let describe = |(id, dependencies): (String, BTreeSet<String>)| {
        let (name, version) = id.split_once('@').expect("the graph has NAME@VERSION");
        let mut packages = metadata["packages"].as_array().into_iter().flatten();
        let package = packages.find(|one| one["name"] == name && one["version"] == version);
        let package = package.ok_or(format!("cargo metadata lacks {id}"))?;
        let field = |key: &str| package[key].as_str().ok_or(format!("{id} has no {key}"));
        let checksum = checksums.get(&(Some(name), Some(version)));
        let license = match package["license_file"].as_str() {
            Some("LICENSE-MIT") if package["license"].is_null() => "MIT",
            _ => field("license")?,
        };
        Ok(Crate {
            name: name.to_owned(),
            version: version.to_owned(),
            license: license.replace(" / ", "/").replace('/', " OR "),
            authors: serde_json::from_value(package["authors"].clone())?,
            folder: Path::new(field("manifest_path")?).with_file_name(""),
            checksum: checksum.copied().flatten().map(str::to_owned),
            dependencies,
        })
    };
    graph.into_iter().map(describe).collect()
}

/// Reads the output of `cargo tree --prefix=depth`.
pub(crate) fn parse_tree(output: &str) -> Result<Graph> {
    let mut graph = Graph::new();
    let mut parents: Vec<String> = Vec::new();
    for line in output.lines().filter(|line| !line.is_empty()) {
        let rest = line.trim_start_matches(|c: char| c.is_ascii_digit());
        let depth = line[..line.len() - rest.len()].parse();
        let (Ok(depth), Some((name, rest))) = (depth, rest.split_once(" v")) else {
            return Err(format!("unknown line of cargo tree: {line}").into());
        };
        let id = format!("{name}@{}", rest.split(' ').next().unwrap_or(rest));
        parents.truncate(depth);
        if let Some(parent) = parents.last() {
            graph.entry(parent.clone()).or_default().insert(id.clone());
        }
        graph.entry(id.clone()).or_default();
        parents.push(id);
    }
    Ok(graph)
}

/// Returns the files with the notices of the crates and of Rust's standard library, by name.
pub(crate) fn notices(crates: &[Crate]) -> Result<BTreeMap<String, Vec<u8>>> {
    let text = crate_notices(crates)?;
    let mut files = BTreeMap::from([("THIRD-PARTY-NOTICES".to_owned(), text.into_bytes())]);
    // Toolchains of distributions keep this file elsewhere.
    let path = Path::new(&rustc("--print=sysroot")?).join("share/doc/rust/COPYRIGHT-library.html");
    match tools::read(&path) {
        Ok(bytes) => drop(files.insert("RUST-NOTICES.html".to_owned(), bytes)),
        Err(error) => eprintln!("dist: without the notices of Rust's standard library: {error}"),
    }
    Ok(files)
}

/// Returns a list of the crates of others, and then each of their licence texts once.
pub(crate) fn crate_notices(crates: &[Crate]) -> Result<String> {
    let mut out = "Quorate contains Rust's standard library and these crates.\n\n".to_owned();
    let mut users_by_text: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for one in crates.iter().filter(|one| one.checksum.is_some()) {
        let id = format!("{} {}", one.name, one.version);
        out += &format!("{id}: {}\n", one.license);
        let paths = notice_files(&one.folder)?;
        if paths.is_empty() {
            out += "    It has no licence file; the standard text applies.\n";
            out.extend(one.authors.iter().map(|by| format!("    Author: {by}\n")));
        }
        for path in paths {
            let text = String::from_utf8_lossy(&tools::read(&path)?).into_owned();
            let user = format!("{id}: {}", path.strip_prefix(&one.folder)?.display());
            users_by_text.entry(text).or_default().push(user);
        }
    }
    let mut texts: Vec<_> = users_by_text.iter().collect();
    texts.sort_by_key(|(_, users)| *users);
    let rule = "=".repeat(80);
    for (text, users) in texts {
        out += &format!("\n{rule}\n{}\n{rule}\n\n{text}", users.join("\n"));
    }
    Ok(out)
}

/// Returns the bill of materials.
///
/// Source: CycloneDX 1.5, JSON reference.
pub(crate) fn bill(crates: &[Crate], libraries: &[Library], time: &str) -> Result<String> {
    let rustc = rustc("--version")?;
    let mut components: Vec<Json> = crates.iter().map(crate_component).collect();
    components.push(json!({
        "type": "library",
        "name": "std",
        "description": "Standard library of Rust",
        "version": rustc.split(' ').nth(1),
        "licenses": [{ "expression": "MIT OR Apache-2.0" }],
    }));
    for library in libraries {
        components.push(library_component(library)?);
    }
    let programs = ["quorate-ctl", "quorate-server"].map(|name| format!("{name}@{VERSION}"));
    let mut dependencies = vec![json!({ "ref": "quorate", "dependsOn": programs })];
    dependencies.extend(crates.iter().map(|one| {
        json!({ "ref": format!("{}@{}", one.name, one.version), "dependsOn": one.dependencies })
    }));
    let bill = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {
            "timestamp": time,
            "component": {
                "type": "application",
                "bom-ref": "quorate",
                "name": "quorate",
                "version": VERSION,
                "licenses": [{ "expression": env!("CARGO_PKG_LICENSE") }],
            },
        },
        "components": components,
        "dependencies": dependencies,
    });
    Ok(format!("{bill:#}\n"))
}

fn crate_component(one: &Crate) -> Json {
    let id = format!("{}@{}", one.name, one.version);
    let mut component = json!({
        "type": "library",
        "bom-ref": id,
        "name": one.name,
        "version": one.version,
        "licenses": [{ "expression": one.license }],
    });
    if let Some(checksum) = &one.checksum {
        component["purl"] = format!("pkg:cargo/{}", id.replace('+', "%2B")).into();
        component["hashes"] = json!([{ "alg": "SHA-256", "content": checksum }]);
    }
    component
}

fn library_component(library: &Library) -> Result<Json> {
    let checksum = tools::checksum("sha256sum", &library.bytes)?;
    let mut component = json!({
        "type": "file",
        "name": library.path,
        "description": if library.is_shared() { "Only in the image" } else { "Linked into the programs" },
        "hashes": [{ "alg": "SHA-256", "content": checksum }],
    });
    if let Some(package) = &library.package {
        let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
        let vendor = release.lines().find_map(|line| line.strip_prefix("ID="));
        let vendor = vendor.unwrap_or("debian").trim_matches('"');
        let version = package.version.replace('+', "%2B");
        component["version"] = package.version.as_str().into();
        component["purl"] = format!("pkg:deb/{vendor}/{}@{version}", package.name).into();
    }
    Ok(component)
}

/// Returns the licence files in a folder and below it, sorted. Crates keep those of bundled C libraries in subfolders.
fn notice_files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        let is_notice = NOTICE_NAMES.iter().any(|start| name.starts_with(start));
        if entry.file_type()?.is_dir() {
            paths.extend(notice_files(&entry.path())?);
        } else if is_notice && !name.ends_with(".RS") {
            paths.push(entry.path());
        }
    }
    paths.sort();
    Ok(paths)
}

fn rustc(option: &str) -> Result<String> {
    let output = tools::text(Command::new("rustc").current_dir(root()).arg(option))?;
    Ok(output.trim().to_owned())
}
