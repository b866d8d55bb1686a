//! A log line that is being built.

use std::borrow::Cow;
use std::fmt;
use std::panic::Location;

use quorate_go_std::time::push_rfc3339_micros;

use crate::Level;
use crate::caller::Caller;
use crate::encode::Fields;
use crate::options::Format;

/// A log line that is being built. Its fields keep the order in which they are added.
#[derive(Clone, Debug)]
pub struct Record {
    pub(crate) level: Level,
    pub(crate) caller: Caller<'static>,
    pub(crate) message: Cow<'static, str>,
    /// Name of the part of the program that logs, if it has one.
    pub(crate) logger: Option<&'static str>,
    fields: Vec<(&'static str, Field)>,
}

#[derive(Clone, Debug)]
enum Field {
    Text(String),
    Bool(bool),
    Int(i64),
    Uint(u64),
    Float(f64),
    List(Vec<String>),
    /// Microseconds since 1970.
    Time(u64),
}

impl Record {
    /// Starts a line. The code that calls this is logged as the caller.
    #[track_caller]
    pub fn new(level: Level, message: impl Into<Cow<'static, str>>) -> Record {
        let location = Location::caller();
        let caller = Caller::new(location.file(), location.line());
        Record {
            level,
            caller,
            message: message.into(),
            logger: None,
            fields: Vec::new(),
        }
    }

    /// Sets the logger name of the line: the part of the program that logs, such as `raft`.
    pub fn named(mut self, logger: &'static str) -> Record {
        self.logger = Some(logger);
        self
    }

    /// Adds a text.
    pub fn text(self, key: &'static str, value: impl Into<String>) -> Record {
        self.field(key, Field::Text(value.into()))
    }

    /// Adds a boolean.
    pub fn bool(self, key: &'static str, value: bool) -> Record {
        self.field(key, Field::Bool(value))
    }

    /// Adds a signed number.
    pub fn int(self, key: &'static str, value: i64) -> Record {
        self.field(key, Field::Int(value))
    }

    /// Adds an unsigned number.
    pub fn uint(self, key: &'static str, value: u64) -> Record {
        self.field(key, Field::Uint(value))
    }

    /// Adds a number that may have a fraction.
    pub fn float(self, key: &'static str, value: f64) -> Record {
        self.field(key, Field::Float(value))
    }

    /// Adds a point in time, given in microseconds since 1970.
    pub fn time(self, key: &'static str, unix_micros: u64) -> Record {
        self.field(key, Field::Time(unix_micros))
    }

    /// Adds a list of texts.
    pub fn list(
        self,
        key: &'static str,
        values: impl IntoIterator<Item = impl Into<String>>,
    ) -> Record {
        self.field(
            key,
            Field::List(values.into_iter().map(Into::into).collect()),
        )
    }

    /// Adds the text of an error under the key `error`, which tools search for.
    pub fn error(self, error: &dyn std::error::Error) -> Record {
        self.text("error", error.to_string())
    }

    /// Returns the message.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns the level.
    pub fn level(&self) -> Level {
        self.level
    }

    /// Returns the fields as a JSON object, as they are logged.
    pub fn fields_json(&self) -> String {
        let mut fields = Fields::new(Format::Json);
        self.write_fields(&mut fields);
        format!("{{{}}}", fields.into_text())
    }

    fn field(mut self, key: &'static str, value: Field) -> Record {
        self.fields.push((key, value));
        self
    }

    /// Emits the line as an event of `tracing`.
    pub(crate) fn emit(&self) {
        match self.level {
            Level::Debug => tracing::debug!("{self}"),
            Level::Info => tracing::info!("{self}"),
            Level::Warn => tracing::warn!("{self}"),
            Level::Error | Level::Panic | Level::Fatal => tracing::error!("{self}"),
        }
    }

    /// Encodes the fields into `out`, in the order in which they were added.
    pub(crate) fn write_fields(&self, out: &mut Fields) {
        for (key, field) in &self.fields {
            match field {
                Field::Text(text) => out.text(key, text),
                Field::Bool(state) => out.plain(key, state),
                Field::Int(number) => out.plain(key, number),
                Field::Uint(number) => out.plain(key, number),
                Field::Float(number) => out.float(key, *number),
                Field::List(values) => out.list(key, values),
                Field::Time(unix_micros) => {
                    let mut text = String::new();
                    push_rfc3339_micros(&mut text, *unix_micros);
                    out.text(key, &text);
                }
            }
        }
    }
}

/// Writes the message, and the fields as a JSON object if there are any.
impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = Fields::new(Format::Console);
        self.write_fields(&mut fields);
        match fields.into_text().as_str() {
            "" => f.write_str(&self.message),
            fields => write!(f, "{} {{{fields}}}", self.message),
        }
    }
}
