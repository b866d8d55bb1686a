//! The Debian package.
//!
//! Source: deb(5), deb-control(5), deb-conffiles(5), deb-md5sums(5), deb-changelog(5).

use crate::archive::{self, Tree};
use crate::layout::{installed_files, source_file};
use crate::release::{Release, VERSION};
use crate::{Result, tools};

/// The only file that an operator edits. dpkg keeps the changes in an upgrade.
const CONFFILE: &str = "/etc/default/quorate";

/// Beginnings of the names of the libraries in the package `libc6`.
#[rustfmt::skip]
const GLIBC_NAMES: [&str; 9] = [
    "ld-linux", "libc.", "libdl.", "libm.", "libnss_", "libpthread.", "libresolv.", "librt.", "libutil.",
];

const COPYRIGHT: &str = "Copyright: The Quorate authors
License: Apache-2.0; see /usr/share/common-licenses/Apache-2.0.

The programs contain code of others; see THIRD-PARTY-NOTICES in this folder.
";

/// Address of the maintainer if `DEBEMAIL` is not set. The field must have one, and the project has none.
const NO_ADDRESS: &str = "maintainers@quorate.invalid";

pub(crate) fn file_name(release: &Release) -> String {
    format!("quorate_{}_{}.deb", version(), release.architecture)
}

pub(crate) fn package(release: &Release) -> Result<Vec<u8>> {
    let mut data = installed_files(release, "./usr", "/usr")?;
    let settings = source_file("packaging/quorate.default")?;
    data.add_file(&format!(".{CONFFILE}"), settings);
    data.add_folder("./etc/quorate", 0o755, 0);
    data.add_file("./usr/share/doc/quorate/copyright", COPYRIGHT);
    let changelog = tools::gzip(changelog(release.seconds)?.as_bytes())?;
    data.add_file("./usr/share/doc/quorate/changelog.gz", changelog);
    let control = control_files(release, &data)?;
    let compress = |tree: &Tree| tools::gzip(&tree.to_tar(release.seconds)?);
    let members: [(&str, &[u8]); 3] = [
        ("debian-binary", b"2.0\n"),
        ("control.tar.gz", &compress(&control)?),
        ("data.tar.gz", &compress(&data)?),
    ];
    archive::ar(&members, release.seconds)
}

/// Returns the version in Debian's form, in which `~` sorts a pre-release before its release.
fn version() -> String {
    VERSION.replace('-', "~")
}

/// Returns the name and the address of the maintainer. Source: Debian Policy 5.6.2.
fn maintainer() -> String {
    let address = std::env::var("DEBEMAIL").unwrap_or_else(|_| NO_ADDRESS.to_owned());
    // Debian's tools also accept a name in this variable.
    if address.contains('<') {
        return address;
    }
    format!("The Quorate authors <{address}>")
}

/// Returns the changelog of a package that was made at `seconds`. Source: Debian Policy 12.7.
fn changelog(seconds: u64) -> Result<String> {
    let version = version();
    let maintainer = maintainer();
    let date = tools::date(seconds, "%a, %d %b %Y %T +0000")?;
    Ok(format!(
        "quorate ({version}) unstable; urgency=medium\n\n  * See CHANGELOG.md in this folder.\n\n -- {maintainer}  {date}\n"
    ))
}

fn control_files(release: &Release, data: &Tree) -> Result<Tree> {
    let mut sums = String::new();
    let mut size_kib = 0;
    for (path, bytes) in data.files() {
        size_kib += bytes.len().div_ceil(1024);
        if &path[1..] != CONFFILE {
            sums += &format!("{}  {}\n", tools::checksum("md5sum", bytes)?, &path[2..]);
        }
    }
    let control = source_file("packaging/debian/control")?
        .replace("@VERSION@", &version())
        .replace("@MAINTAINER@", &maintainer())
        .replace("@ARCHITECTURE@", release.architecture)
        .replace("@SIZE@", &size_kib.to_string())
        .replace("@LIBRARIES@, ", &library_packages(release)?);
    let mut tree = Tree::default();
    tree.add_file("./control", control);
    tree.add_file("./conffiles", format!("{CONFFILE}\n"));
    tree.add_file("./md5sums", sums);
    for script in ["postinst", "prerm", "postrm"] {
        let text = source_file(&format!("packaging/debian/{script}"))?;
        tree.add_program(&format!("./{script}"), text);
    }
    Ok(tree)
}

/// Returns the packages with the libraries of the programs, each followed by a comma, for the field `Depends`.
fn library_packages(release: &Release) -> Result<String> {
    let Some(version) = &release.glibc_version else {
        return Ok(String::new());
    };
    let mut packages = format!("libc6 (>= {version}), ");
    for library in &release.libraries {
        let name = library.path.rsplit('/').next().unwrap_or_default();
        if name == "libgcc_s.so.1" {
            packages += "libgcc-s1, ";
        } else if !GLIBC_NAMES.iter().any(|start| name.starts_with(start)) {
            return Err(format!("the Debian package with {name} is not known").into());
        }
    }
    Ok(packages)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changelog_is_signed_by_a_maintainer_with_an_address() {
        let text = changelog(86_400).unwrap();
        assert!(text.starts_with(&format!("quorate ({}) ", version())));
        assert!(
            text.ends_with(">  Fri, 02 Jan 1970 00:00:00 +0000\n"),
            "{text}"
        );
    }
}
