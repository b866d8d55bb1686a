//! A blocking HTTP/1 client that shows exactly what the server sends.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

/// Time limit of each read.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the whole response to a `GET`, as [`Request::fetch`] does.
///
/// # Panics
/// The connection breaks.
#[track_caller]
pub fn http_get(endpoint: &str, path: &str) -> String {
    let response = Request::new(format!("GET {path}")).fetch(endpoint);
    response.expect("the server responds")
}

/// HTTP request.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// Method and target, with a blank between them.
    line: String,
    /// Value of the field `Host`, unless it is `localhost`.
    host: Option<String>,
    headers: Vec<(String, String)>,
    body: String,
}

/// HTTP response.
#[derive(Clone, Debug, Default)]
pub struct Response {
    /// Status code.
    pub status: u16,
    /// Names and values of the header fields.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: String,
}

/// Connection for one request after another.
#[derive(Debug)]
pub struct Connection(BufReader<TcpStream>);

impl Request {
    /// Creates a request from a method and a target, such as `GET /v2/keys/a`.
    pub fn new(line: impl Into<String>) -> Self {
        Self {
            line: line.into(),
            ..Self::default()
        }
    }

    /// Adds a header field, unless the request has it already.
    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> Self {
        if !self.headers.iter().any(|(known, _)| known == name) {
            self.headers.push((name.to_owned(), value.to_owned()));
        }
        self
    }

    /// Sets the field `Host`.
    #[must_use]
    pub fn host(mut self, host: &str) -> Self {
        self.host = Some(host.to_owned());
        self
    }

    /// Adds the credentials `name:password`.
    #[must_use]
    pub fn user(self, credentials: &str) -> Self {
        self.header(
            "Authorization",
            &format!("Basic {}", STANDARD.encode(credentials)),
        )
    }

    /// Sets the body.
    #[must_use]
    pub fn body(mut self, body: impl Into<String>) -> Self {
        self.body = body.into();
        self
    }

    /// Sets an encoded form as the body.
    #[must_use]
    pub fn form(self, form: impl Into<String>) -> Self {
        self.header("Content-Type", "application/x-www-form-urlencoded")
            .body(form)
    }

    /// Sends the request on a new connection.
    ///
    /// # Errors
    /// As [`Connection::call`].
    pub fn send(&self, endpoint: &str) -> io::Result<Response> {
        Connection::open(endpoint)?.call(self)
    }

    /// Sends the request with HTTP/1.0, which has no chunks. Returns the status line, the header and the body as one text.
    ///
    /// # Errors
    /// The connection breaks.
    pub fn fetch(&self, endpoint: &str) -> io::Result<String> {
        self.fetch_within(endpoint, None)
    }

    /// Does the same as [`Request::fetch`] with a time limit for each read.
    ///
    /// # Errors
    /// The connection breaks, or the response is late.
    pub fn fetch_within(&self, endpoint: &str, limit: Option<Duration>) -> io::Result<String> {
        let mut socket = TcpStream::connect(endpoint.trim_start_matches("http://"))?;
        socket.set_read_timeout(limit)?;
        socket.write_all(self.encode_as("HTTP/1.0").as_bytes())?;
        let mut response = String::new();
        socket.read_to_string(&mut response)?;
        Ok(response)
    }

    /// Returns the request as it is sent with HTTP/1.1.
    pub fn encode(&self) -> String {
        self.encode_as("HTTP/1.1")
    }

    /// Returns the request as it is sent with a version such as `HTTP/1.0`.
    pub fn encode_as(&self, version: &str) -> String {
        let host = self.host.as_deref().unwrap_or("localhost");
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n"));
        let headers = headers.collect::<String>();
        let length = self.body.len();
        format!(
            "{} {version}\r\nHost: {host}\r\n{headers}Content-Length: {length}\r\n\r\n{}",
            self.line, self.body
        )
    }
}

impl Response {
    /// Returns a header field.
    pub fn header(&self, name: &str) -> Option<&str> {
        let field = self
            .headers
            .iter()
            .find(|(own, _)| own.eq_ignore_ascii_case(name));
        field.map(|(_, value)| &value[..])
    }

    /// Returns the body as JSON, or `null` if it is none.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}

impl Connection {
    /// Connects to a host and port.
    ///
    /// # Errors
    /// The server cannot be reached.
    pub fn open(endpoint: &str) -> io::Result<Self> {
        let socket = TcpStream::connect(endpoint)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(READ_TIMEOUT))?;
        Ok(Self(BufReader::new(socket)))
    }

    /// Sends a request and reads the whole response.
    ///
    /// # Errors
    /// The connection breaks, or the response is late or malformed.
    pub fn call(&mut self, request: &Request) -> io::Result<Response> {
        let mut response = self.begin(request)?;
        let mut body = Vec::new();
        if request.line.starts_with("HEAD ") {
            return Ok(response);
        }
        if response.header("Transfer-Encoding").is_some() {
            while let Some(chunk) = self.next_chunk()? {
                body.extend(chunk);
            }
        } else if let Some(length) = response.header("Content-Length") {
            body.resize(length.parse().map_err(|_| malformed(length))?, 0);
            self.0.read_exact(&mut body)?;
        }
        response.body = String::from_utf8_lossy(&body).into_owned();
        Ok(response)
    }

    /// Sends a request and reads the response up to its body.
    ///
    /// # Errors
    /// As [`Connection::call`].
    pub fn begin(&mut self, request: &Request) -> io::Result<Response> {
        self.0.get_mut().write_all(request.encode().as_bytes())?;
        let first = self.line()?;
        let status = first
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok());
        let mut response = Response {
            status: status.ok_or_else(|| malformed(&first))?,
            ..Response::default()
        };
        while let Some((name, value)) = self.line()?.split_once(':') {
            response
                .headers
                .push((name.to_owned(), value.trim().to_owned()));
        }
        Ok(response)
    }

    /// Returns the next chunk of the body, or `None` at its end.
    ///
    /// # Errors
    /// As [`Connection::call`].
    pub fn next_chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        let size = self.line()?;
        let mut chunk = vec![0; usize::from_str_radix(&size, 16).map_err(|_| malformed(&size))?];
        self.0.read_exact(&mut chunk)?;
        self.line()?;
        Ok(Some(chunk).filter(|chunk| !chunk.is_empty()))
    }

    /// Returns true if the server sends something within a time.
    ///
    /// # Errors
    /// The socket rejects the time.
    pub fn has_data_within(&mut self, time: Duration) -> io::Result<bool> {
        self.0.get_ref().set_read_timeout(Some(time))?;
        let has_data = self.0.fill_buf().is_ok();
        self.0.get_ref().set_read_timeout(Some(READ_TIMEOUT))?;
        Ok(has_data)
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        if self.0.read_line(&mut line)? == 0 {
            return Err(io::Error::other("the server has closed the connection"));
        }
        line.truncate(line.trim_end().len());
        Ok(line)
    }
}

fn malformed(text: &str) -> io::Error {
    io::Error::other(format!("malformed response at {text:?}"))
}
