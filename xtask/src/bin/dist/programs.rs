//! Strips the programs, and finds the libraries that they need or contain.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::{env, fs};

use crate::processor::Processor;
use crate::{Result, tools};

/// Libraries that glibc loads to resolve host names. They are a part of `libc.so.6` from version 2.34 on.
const RESOLVER_LIBRARIES: [&str; 3] = ["libnss_files.so.2", "libnss_dns.so.2", "libresolv.so.2"];

/// Library of this machine.
pub(crate) struct Library {
    /// Absolute path at which the loader looks for it.
    pub(crate) path: String,
    pub(crate) bytes: Vec<u8>,
    /// `None` on a machine without dpkg.
    pub(crate) package: Option<Package>,
}

impl Library {
    /// Returns false if it is linked into the programs.
    pub(crate) fn is_shared(&self) -> bool {
        self.path.contains(".so")
    }
}

/// Installed Debian package.
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) version: String,
    /// `None` on a machine that does not install documentation.
    pub(crate) copyright: Option<Vec<u8>>,
}

/// Returns a program after `objcopy` with the given option.
pub(crate) fn strip(processor: Processor, program: &Path, option: &str) -> Result<Vec<u8>> {
    let folder = env::temp_dir().join(format!("quorate-dist-{}", process::id()));
    fs::create_dir(&folder)?;
    let copy = folder.join("program");
    let mut objcopy = Command::new(processor.tool("objcopy"));
    objcopy.arg(option).arg(program).arg(&copy);
    let bytes = tools::run(&mut objcopy, &[]).and_then(|_| tools::read(&copy));
    fs::remove_dir_all(&folder)?;
    bytes
}

/// Returns the libraries of the programs, sorted by path.
pub(crate) fn libraries(processor: Processor, programs: &[PathBuf]) -> Result<Vec<Library>> {
    let read = |path: String| {
        Ok(Library {
            bytes: tools::read(Path::new(&path))?,
            package: package_of(&path),
            path,
        })
    };
    if !tools::text(Command::new("readelf").arg("-d").args(programs))?.contains("(NEEDED)") {
        let path = tools::text(Command::new(processor.tool("gcc")).arg("-print-file-name=libc.a"))?;
        return Ok(vec![read(
            fs::canonicalize(path.trim())?.display().to_string(),
        )?]);
    }
    let mut ldd = Command::new("ldd");
    ldd.env_remove("LD_LIBRARY_PATH").env_remove("LD_PRELOAD");
    let mut paths = parse_ldd(&tools::text(ldd.args(programs))?)?;
    let folder = paths.iter().find_map(|path| path.strip_suffix("libc.so.6"));
    let folder = folder.ok_or("the programs are not linked with glibc")?;
    let resolver = RESOLVER_LIBRARIES.map(|name| format!("{folder}{name}"));
    paths.extend(resolver.into_iter().filter(|path| Path::new(path).exists()));
    paths.into_iter().map(read).collect()
}

/// Returns the paths in the output of `ldd`.
pub(crate) fn parse_ldd(output: &str) -> Result<BTreeSet<String>> {
    if let Some(line) = output.lines().find(|line| line.ends_with("not found")) {
        return Err(format!("a library is missing: {}", line.trim()).into());
    }
    let lines = output.lines().filter(|line| line.starts_with('\t'));
    let paths = lines.filter_map(|line| line.split_whitespace().find(|word| word.starts_with('/')));
    Ok(paths.map(str::to_owned).collect())
}

/// Returns the oldest version of glibc that has all symbols of the programs, or `None` if they are static.
pub(crate) fn glibc_version(programs: &[PathBuf]) -> Result<Option<String>> {
    let versions = tools::text(Command::new("readelf").arg("-V").args(programs))?;
    Ok(newest_glibc_version(&versions))
}

/// Returns the highest version in the output of `readelf -V`.
pub(crate) fn newest_glibc_version(output: &str) -> Option<String> {
    let words = output.split_whitespace();
    let versions = words.filter_map(|word| {
        let version = word.strip_prefix("GLIBC_")?;
        let numbers: Option<Vec<u32>> = version.split('.').map(|part| part.parse().ok()).collect();
        Some((numbers?, version))
    });
    versions.max().map(|(_, version)| version.to_owned())
}

fn package_of(path: &str) -> Option<Package> {
    let query = |args: &[&str]| tools::text(Command::new("dpkg-query").args(args)).ok();
    // A package may have the file below `/lib` or below `/usr/lib`.
    let owners = query(&["--search", &format!("*{path}")])?;
    let mut lines = owners.lines().filter(|line| !line.contains("diversion"));
    let (with_architecture, _) = lines.next()?.split_once(": ")?;
    let name = with_architecture.split(':').next()?;
    Some(Package {
        name: name.to_owned(),
        version: query(&["--show", "--showformat=${Version}", with_architecture])?,
        copyright: fs::read(format!("/usr/share/doc/{name}/copyright")).ok(),
    })
}
