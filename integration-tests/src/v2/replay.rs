//! Player for the recordings in `golden-v2`. The README there describes their steps.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use serde_json::{Value, json};

use super::mask::Mask;
use super::pattern::Pattern;
use crate::failure::{Failure, Outcome};
use crate::http1::{Connection, Request};

/// Time without data after which a watch has sent everything that it should not have sent.
const QUIET: Duration = Duration::from_millis(100);

struct Player<'a> {
    endpoint: &'a str,
    connection: Connection,
    mask: Mask,
    saved: BTreeMap<String, Value>,
    /// Open watches; `None` after the end of the response.
    watches: BTreeMap<String, Option<Connection>>,
}

/// Plays a recording against a new server with the v2 API. Returns the number of compared responses.
///
/// # Errors
/// The first response that differs.
pub fn replay(endpoint: &str, path: &Path) -> Outcome<usize> {
    let mut connection = Connection::open(endpoint)?;
    let root = connection.call(&Request::new("GET /v2/keys/?quorum=true"))?;
    let base_index = root
        .header("X-Etcd-Index")
        .and_then(|index| index.parse().ok());
    let mut player = Player {
        endpoint,
        connection,
        mask: Mask::new(base_index.ok_or_else(|| Failure::new(format!("no v2 API: {root:?}")))?),
        saved: BTreeMap::new(),
        watches: BTreeMap::new(),
    };
    let mut pattern = Pattern::default();
    let mut compared = 0;
    for (at, line) in fs::read_to_string(path)?.lines().enumerate() {
        let place = format!("{}:{}", path.display(), at + 1);
        let step: Value = serde_json::from_str(line)?;
        let got = player
            .step(&step)
            .map_err(|failure| failure.during(&place))?;
        if let Some(want) = step.get("want") {
            if !pattern.matches("", want, &got) {
                return Err(Failure::new(format!(
                    "{place}: {}\nwant {want}\ngot  {got}",
                    step["call"]
                )));
            }
            compared += 1;
        }
    }
    Ok(compared)
}

impl Player<'_> {
    /// Performs a step, and returns its masked response.
    fn step(&mut self, step: &Value) -> Outcome<Value> {
        if let Some(ms) = step["sleep_ms"].as_u64() {
            thread::sleep(Duration::from_millis(ms));
        }
        let Some(call) = step["call"].as_str().map(|call| self.fill(call)) else {
            return match step["watch"].as_str() {
                Some(name) if step["recv"] == true => self.receive(name, &step["want"]),
                name => Ok(name
                    .and_then(|name| self.watches.remove(name))
                    .is_some()
                    .into()),
            };
        };
        let request = self.request(&call, step);
        let target = call.split_once(' ').map_or("", |(_, target)| target);
        if let Some(name) = step["watch"].as_str() {
            let mut connection = Connection::open(self.endpoint)?;
            let head = connection.begin(&request)?;
            self.watches.insert(name.to_owned(), Some(connection));
            return Ok(self.mask.response(target, &step["show"], &head));
        }
        for _ in 1..step["times"].as_u64().unwrap_or(1) {
            self.connection.call(&request)?;
        }
        // A server may close the connection after a request whose body it does not read.
        let response = request.send(self.endpoint)?;
        for (name, path) in fields(&step["save"]) {
            let value = response
                .json()
                .pointer(&format!("/{}", path.replace('.', "/")))
                .cloned();
            self.saved
                .insert(name.to_owned(), value.unwrap_or(0.into()));
        }
        Ok(self.mask.response(target, &step["show"], &response))
    }

    fn request(&self, call: &str, step: &Value) -> Request {
        let mut request = Request::new(call).body(self.fill(step["body"].as_str().unwrap_or("")));
        for (name, value) in fields(&step["headers"]) {
            request = request.header(name, value);
        }
        if step["form"].is_object() {
            let pairs = fields(&step["form"])
                .map(|(name, value)| format!("{}={}", escape(name), escape(&self.fill(value))));
            request = request.form(pairs.collect::<Vec<_>>().join("&"));
        }
        match step["user"].as_str() {
            Some(user) => request.user(user),
            None => request,
        }
    }

    /// Replaces `{name}` and `{name+N}` by saved values.
    fn fill(&self, text: &str) -> String {
        let value = |placeholder: &str| match placeholder.split_once('+') {
            Some((name, more)) => {
                Some((self.saved.get(name)?.as_u64()? + more.parse::<u64>().ok()?).to_string())
            }
            None => self
                .saved
                .get(placeholder)
                .map(|value| value.as_str().map_or(value.to_string(), str::to_owned)),
        };
        let mut parts = text.split('{');
        let mut filled = parts.next().unwrap_or("").to_owned();
        for part in parts {
            let replaced = part
                .split_once('}')
                .and_then(|(placeholder, rest)| Some(value(placeholder)? + rest));
            filled += &replaced.unwrap_or_else(|| format!("{{{part}"));
        }
        filled
    }

    /// Reads the events of a watch until it has sent the wanted ones and is quiet.
    fn receive(&mut self, name: &str, want: &Value) -> Outcome<Value> {
        let watch = self
            .watches
            .get_mut(name)
            .ok_or_else(|| Failure::new("no such watch"))?;
        let wanted = want["events"].as_array().map_or(0, Vec::len);
        let mut text = Vec::new();
        while let Some(connection) = watch {
            let lines = text.iter().filter(|byte| **byte == b'\n').count();
            if lines >= wanted && want["ended"] != true && !connection.has_data_within(QUIET)? {
                break;
            }
            match connection.next_chunk()? {
                Some(chunk) => text.extend(chunk),
                None => *watch = None,
            }
        }
        let events = serde_json::Deserializer::from_slice(&text).into_iter();
        let events: Vec<Value> = events.collect::<Result<_, _>>()?;
        Ok(json!({ "events": self.mask.json(&events.into(), true), "ended": watch.is_none() }))
    }
}

/// Returns the fields of an object whose values are texts.
fn fields(object: &Value) -> impl Iterator<Item = (&str, &str)> {
    let fields = object.as_object().into_iter().flatten();
    fields.filter_map(|(name, value)| Some((&name[..], value.as_str()?)))
}

fn escape(text: &str) -> String {
    let escape_byte = |byte: u8| match byte {
        b' ' => "+".to_owned(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(escape_byte).collect()
}
