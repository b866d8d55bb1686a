//! Options of the log, from the flags. Source: etcd v3.7.1 server/embed/config_logging.go `setupLogging`.

use quorate_log::{Format, JOURNAL_SOCKET, Level, Options, Output, OutputOptions, Rotation};

use crate::error::Error;
use crate::flag_set::FlagSet;

/// Name of the journal in `log-outputs`.
const JOURNAL: &str = "systemd/journal";

/// Reads the level, the format and the outputs of the log from the flags.
///
/// # Errors
///
/// Returns an error for the first broken rule, in etcd's words.
pub(crate) fn read(flags: &FlagSet) -> Result<Options, Error> {
    let invalid = |message: String| Err(Error::Invalid(message));
    match flags.text("logger") {
        "zap" => {}
        other => return invalid(format!("unknown logger option {other:?}")),
    }
    let outputs = flags.list("log-outputs");
    if outputs.len() > 1 && outputs.iter().any(|output| output == "default") {
        return invalid("multi logoutput for \"default\" is not supported yet".to_owned());
    }
    let rotation = if flags.bool("enable-log-rotation") {
        Some(read_rotation(
            outputs,
            flags.text("log-rotation-config-json"),
        )?)
    } else {
        None
    };
    if outputs.len() > 1 && outputs.iter().any(|output| output == JOURNAL) {
        let quoted: Vec<String> = outputs.iter().map(|output| format!("{output:?}")).collect();
        return invalid(format!(
            "running with systemd/journal but other '--log-outputs' values ([{}]) are configured with 'default'; \
             override 'default' value with something else",
            quoted.join(" ")
        ));
    }
    let text = flags.text("log-level");
    let Some(level) = Level::parse(text) else {
        return invalid(format!("unrecognized level: {text:?}"));
    };
    let format = match flags.text("log-format") {
        "json" | "" => Format::Json,
        "console" => Format::Console,
        other => {
            return invalid(format!(
                "unknown log format: {other}, supported values json, console"
            ));
        }
    };
    Ok(Options {
        level,
        format,
        outputs: read_outputs(outputs, rotation.as_ref())?,
    })
}

/// Reads the flags for the systemd journal, and for the compression and the names of rotated files.
pub(crate) fn read_output_options(flags: &FlagSet) -> Result<OutputOptions, Error> {
    let mut options = OutputOptions::default();
    let has_journal = flags.list("log-outputs") == [JOURNAL];
    options.journal = has_journal.then(|| JOURNAL_SOCKET.into());
    if flags.bool("enable-log-rotation") {
        let settings = RotationSettings::parse(flags.text("log-rotation-config-json"))?;
        options.compresses_backups = settings.compress;
        options.uses_local_time = settings.localtime;
    }
    Ok(options)
}

/// Converts the values of `log-outputs` into outputs: the standard error by default, and none if one is `/dev/null`.
/// Files are rotated if `rotation` is given.
fn read_outputs(texts: &[String], rotation: Option<&Rotation>) -> Result<Vec<Output>, Error> {
    if texts.is_empty() {
        return Ok(vec![Output::Stderr]);
    }
    if texts.iter().any(|text| text == "/dev/null") {
        return Ok(Vec::new());
    }
    let mut outputs = Vec::new();
    for text in texts {
        outputs.push(match text.as_str() {
            // The journal is set up separately. The standard error is its fallback, for lines that it does not accept.
            "default" | "stderr" | JOURNAL => Output::Stderr,
            "stdout" => Output::Stdout,
            "" => {
                return Err(Error::Invalid(
                    "--log-outputs contains an empty file name".to_owned(),
                ));
            }
            path => match rotation {
                Some(rotation) => Output::Rotating(path.into(), rotation.clone()),
                None => Output::File(path.into()),
            },
        });
    }
    outputs.sort();
    outputs.dedup();
    Ok(outputs)
}

/// Settings of the log rotation in the format of the flag. Source: lumberjack v2, `Logger`.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
struct RotationSettings {
    /// Units: MiB. 0 and less mean 100.
    maxsize: i64,
    /// Units: days.
    maxage: i64,
    maxbackups: i64,
    localtime: bool,
    compress: bool,
}

impl RotationSettings {
    /// Parses the JSON of the flag. As in etcd, the error tells a value of the wrong type from malformed JSON.
    fn parse(text: &str) -> Result<Self, Error> {
        // Go ignores the case of keys.
        serde_json::from_str(&text.to_ascii_lowercase()).map_err(|error| {
            let kind = if error.is_data() {
                "invalid"
            } else {
                "improperly formatted"
            };
            Error::Invalid(format!("{kind} log rotation config: {error}"))
        })
    }
}

const DEFAULT_MAX_SIZE_MIB: u64 = 100;

/// Parses the JSON of `log-rotation-config-json`, and checks that `outputs` names a single file to rotate.
fn read_rotation(outputs: &[String], settings: &str) -> Result<Rotation, Error> {
    let invalid = |message: String| Err(Error::Invalid(message));
    let files = outputs
        .iter()
        .filter(|output| !matches!(output.as_str(), "default" | "stderr" | "stdout"))
        .count();
    // As in etcd, a list without a file is rejected only if it has exactly one entry.
    if files > 1 || (files == 0 && outputs.len() == 1) {
        return invalid(
            "--log-outputs requires a single file path when --log-rotate-config-json is defined"
                .to_owned(),
        );
    }
    let settings = RotationSettings::parse(settings)?;
    let positive = |value: i64| u64::try_from(value).unwrap_or(0);
    let max_size_mib = match positive(settings.maxsize) {
        0 => DEFAULT_MAX_SIZE_MIB,
        size => size,
    };
    Ok(Rotation {
        max_bytes: max_size_mib.saturating_mul(1 << 20),
        max_backups: usize::try_from(positive(settings.maxbackups)).unwrap_or(usize::MAX),
        max_age_days: positive(settings.maxage),
    })
}
