//! Flags with the types of their values. A flag is read by its constant, so neither its name nor its type can be wrong.

use std::ffi::OsString;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::time::Duration;

use quorate_go_std::pflag::{self, Kind, ParseError};

/// Type of a flag's value.
pub(crate) trait Value: Debug + Sync {
    const KIND: Kind;
    /// The usual default, as it would be typed.
    const ZERO: &str;

    fn read(flags: &pflag::Flags, name: &str) -> Self;
}

macro_rules! value {
    ($type:ty, $kind:ident, $zero:literal, $read:ident) => {
        impl Value for $type {
            const KIND: Kind = Kind::$kind;
            const ZERO: &str = $zero;

            fn read(flags: &pflag::Flags, name: &str) -> Self {
                flags.$read(name)
            }
        }
    };
}
value!(bool, Bool, "false", bool);
value!(i64, Int, "0", int);
value!(String, Text, "", string);
value!(Duration, Duration, "0s", duration);
value!(Vec<String>, List, "", list);

/// A flag whose value is a `T`.
#[derive(Debug)]
pub(crate) struct Flag<T>(pflag::Flag, PhantomData<T>);

impl<T: Value> Flag<T> {
    pub(crate) const fn new(name: &'static str, usage: &'static str) -> Self {
        Self(pflag::Flag::new(name, T::KIND, T::ZERO, usage), PhantomData)
    }

    /// Sets the default, as it would be typed.
    pub(crate) const fn default(mut self, text: &'static str) -> Self {
        self.0.default = text;
        self
    }

    pub(crate) const fn short(mut self, letter: u8) -> Self {
        self.0.short = Some(letter);
        self
    }

    pub(crate) fn name(&self) -> &'static str {
        self.0.name
    }
}

/// A flag of any type, or a [`Group`].
pub(crate) trait FlagSet: Debug + Sync {
    /// Returns the flags as the parser and the help take them.
    fn list(&self) -> Vec<&pflag::Flag>;
}

impl<T: Value> FlagSet for Flag<T> {
    fn list(&self) -> Vec<&pflag::Flag> {
        vec![&self.0]
    }
}

/// Several flags.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Group(pub(crate) &'static [&'static dyn FlagSet]);

impl FlagSet for Group {
    fn list(&self) -> Vec<&pflag::Flag> {
        self.0.iter().flat_map(|set| set.list()).collect()
    }
}

/// The values of a command's flags. A flag that the command lacks has the zero value of its type.
#[derive(Debug)]
pub(crate) struct Flags(pub(super) pflag::Flags);

impl Flags {
    /// Parses the `known` flags in `args`. Also returns the other arguments.
    pub(crate) fn parse(
        known: Vec<&'static pflag::Flag>,
        args: &[Vec<u8>],
    ) -> Result<(Self, Vec<Vec<u8>>), ParseError> {
        let mut flags = pflag::Flags::new(known);
        let others = flags.parse(args)?;
        Ok((Self(flags), others))
    }

    pub(crate) fn get<T: Value>(&self, flag: &Flag<T>) -> T {
        T::read(&self.0, flag.name())
    }

    /// Returns a text as it was given, which need not be UTF-8.
    pub(crate) fn bytes(&self, flag: &Flag<String>) -> Vec<u8> {
        self.0.bytes(flag.name())
    }

    /// Returns a text as a path, unless it is empty.
    pub(crate) fn path(&self, flag: &Flag<String>) -> Option<PathBuf> {
        let path = self.bytes(flag);
        (!path.is_empty()).then(|| OsString::from_vec(path).into())
    }

    /// Returns true if the command has the flag.
    pub(crate) fn has<T: Value>(&self, flag: &Flag<T>) -> bool {
        self.0.kind(flag.name()).is_some()
    }

    /// Returns true if the flag was set on the command line or from the environment.
    pub(crate) fn is_given<T: Value>(&self, flag: &Flag<T>) -> bool {
        self.0.is_given(flag.name())
    }

    /// Returns the name and the value of each of these flags that is given.
    pub(crate) fn given(&self, set: &dyn FlagSet) -> Vec<(&'static str, String)> {
        let names = set.list().into_iter().map(|flag| flag.name);
        let given = names.filter(|name| self.0.is_given(name));
        given.map(|name| (name, self.text_of(name))).collect()
    }

    /// Returns the value of a flag as Go prints it.
    pub(super) fn text_of(&self, name: &str) -> String {
        match self.0.kind(name) {
            Some(Kind::Bool) => self.0.bool(name).to_string(),
            Some(Kind::Int) => self.0.int(name).to_string(),
            Some(Kind::Duration) => crate::go::duration::format(self.0.duration(name)),
            Some(Kind::List) => format!("[{}]", self.0.list(name).join(",")),
            Some(Kind::Text) | None => self.0.string(name),
        }
    }
}
