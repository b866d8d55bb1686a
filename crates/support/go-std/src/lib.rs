//! Text formats of Go's standard library that etcd's users and members see.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! ```
//! use quorate_go_std::{GoDuration, Url};
//!
//! assert_eq!(GoDuration::from_nanos(90_000_000_000).to_string(), "1m30s");
//! assert_eq!(Url::parse_for_member("HTTP://h:2380").unwrap().as_str(), "http://h:2380");
//! ```

pub mod amounts;
mod boolean;
pub mod browser;
pub mod der;
mod duration;
pub mod json;
pub mod moment;
pub mod path;
pub mod pem;
pub mod pflag;
mod quote;
pub mod strconv;
pub mod time;
mod url;
pub mod url_escape;

pub use boolean::parse_bool;
pub use duration::{GoDuration, parse_duration};
pub use quote::quote;
pub use url::{Url, split_host_port};
