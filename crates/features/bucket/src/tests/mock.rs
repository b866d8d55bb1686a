//! A strict S3 server on loopback, with the bucket `bucket`. It demands checksums, as Object Lock does, and checks no signature.
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use percent_encoding::percent_decode_str;
use quick_xml::escape::{escape, unescape};
use url::Url;

/// Number of names on a page of a listing.
const PAGE_LEN: usize = 3;

type Handler = Box<dyn FnMut(&Request, &mut Bucket) -> Response + Send>;

/// A running server. It also serves as the proxy for any host.
pub(super) struct Mock {
    pub(super) url: String,
    state: Arc<Mutex<State>>,
}

pub(super) struct State {
    pub(super) bucket: Bucket,
    /// Method and target of each request.
    pub(super) requests: Vec<String>,
    handler: Handler,
}

#[derive(Default)]
pub(super) struct Bucket {
    /// Entity tag and content by key.
    pub(super) objects: BTreeMap<String, (String, Vec<u8>)>,
    /// Parts of the unfinished uploads by their ids.
    pub(super) uploads: BTreeMap<String, Vec<Vec<u8>>>,
    /// True if it has only the first version of `ListObjects`.
    pub(super) is_old: bool,
    pub(super) is_virtual_hosted: bool,
    /// Key of KMS that each new object must name, if it is not empty.
    pub(super) kms_key: &'static str,
    version: u64,
}

#[derive(Clone)]
pub(super) struct Request {
    pub(super) method: String,
    pub(super) url: Url,
    pub(super) headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

pub(super) struct Response {
    status: u16,
    headers: Vec<(&'static str, String)>,
    pub(super) body: Vec<u8>,
    end: End,
}

#[derive(Clone, Copy)]
pub(super) enum End {
    Whole,
    /// Closes the connection after this many bytes of the body.
    CloseAfter(usize),
    /// Sends nothing more after this many bytes of the body.
    StallAfter(usize),
    /// Sends nothing at all.
    Silent,
}

impl Mock {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new(State {
            bucket: Bucket::default(),
            requests: Vec::new(),
            handler: Box::new(|request, bucket| bucket.answer(request)),
        }));
        let weak = Arc::downgrade(&state);
        thread::spawn(move || {
            while let (Ok((stream, _)), Some(state)) = (listener.accept(), weak.upgrade()) {
                thread::spawn(move || serve(&stream, &state));
            }
        });
        Self { url, state }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Lets `handler` answer all further requests, and forgets the earlier ones.
    pub(super) fn handle(
        &self,
        handler: impl FnMut(&Request, &mut Bucket) -> Response + Send + 'static,
    ) {
        let mut state = self.state();
        state.handler = Box::new(handler);
        state.requests.clear();
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let request = Request::read(stream)?;
    let response = {
        let state = &mut *state.lock().unwrap();
        state
            .requests
            .push(format!("{} {}", request.method, request.url));
        (state.handler)(&request, &mut state.bucket)
    };
    let len = response.body.len();
    let mut head = format!(
        "HTTP/1.1 {} X\r\nconnection: close\r\ncontent-length: {len}\r\n",
        response.status
    );
    head.extend(
        response
            .headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n")),
    );
    let sent = match response.end {
        End::Whole => Some(len),
        End::CloseAfter(count) | End::StallAfter(count) => Some(count.min(len)),
        End::Silent => None,
    };
    if let Some(sent) = sent {
        stream.write_all(&[head.as_bytes(), b"\r\n", &response.body[..sent]].concat())?;
    }
    if matches!(response.end, End::StallAfter(_) | End::Silent) {
        io::copy(&mut stream, &mut io::sink())?;
    }
    Ok(())
}

impl Request {
    fn read(stream: &TcpStream) -> io::Result<Self> {
        let mut input = BufReader::new(stream);
        let mut lines = input.by_ref().lines().map_while(Result::ok);
        let first = lines.next().ok_or(io::ErrorKind::UnexpectedEof)?;
        let field = |line: String| {
            line.split_once(": ")
                .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
        };
        let headers: BTreeMap<_, _> = lines.map_while(field).collect();
        let mut body = vec![
            0;
            headers
                .get("content-length")
                .map_or(0, |len| len.parse().unwrap())
        ];
        input.read_exact(&mut body)?;
        let words: Vec<_> = first.split(' ').collect();
        let server = Url::parse(&format!("http://{}", headers["host"])).unwrap();
        Ok(Self {
            method: words[0].to_owned(),
            url: server.join(words[1]).unwrap(),
            headers,
            body,
        })
    }

    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    pub(super) fn parameter(&self, name: &str) -> Option<String> {
        let (_, value) = self.url.query_pairs().find(|(key, _)| key == name)?;
        Some(value.into_owned())
    }

    /// Returns the texts of the elements `name` in the body.
    fn elements(&self, name: &str) -> Vec<String> {
        let body = String::from_utf8_lossy(&self.body);
        let tag = format!("<{name}>");
        let texts = body
            .split(&tag)
            .skip(1)
            .filter_map(|rest| rest.split('<').next());
        texts
            .map(|text| unescape(text).unwrap().into_owned())
            .collect()
    }
}

impl Response {
    pub(super) fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self {
            status,
            headers: Vec::new(),
            body: body.into(),
            end: End::Whole,
        }
    }

    pub(super) fn xml(status: u16, root: &str, content: &str) -> Self {
        let namespace = "http://s3.amazonaws.com/doc/2006-03-01/";
        // Amazon sends spaces while it completes an upload.
        Self::new(
            status,
            format!("<?xml version=\"1.0\"?>\n  <{root} xmlns=\"{namespace}\">{content}</{root}>"),
        )
    }

    pub(super) fn error(status: u16, code: &str) -> Self {
        Self::xml(
            status,
            "Error",
            &format!("<Code>{code}</Code><Message>no</Message><Token>hidden</Token>"),
        )
    }

    pub(super) fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }

    pub(super) fn ending(self, end: End) -> Self {
        Self { end, ..self }
    }
}

impl Bucket {
    pub(super) fn insert(&mut self, key: &str, bytes: Vec<u8>) -> String {
        self.version += 1;
        let tag = format!("\"{}\"", self.version);
        self.objects.insert(key.to_owned(), (tag.clone(), bytes));
        tag
    }

    pub(super) fn answer(&mut self, request: &Request) -> Response {
        let path = percent_decode_str(request.url.path()).decode_utf8_lossy();
        let path = match self.is_virtual_hosted {
            true => request
                .header("host")
                .starts_with("bucket.")
                .then_some(&*path),
            false => path.strip_prefix("/bucket"),
        };
        let Some(key) = path.map(|path| path.trim_start_matches('/')) else {
            return Response::error(404, "NoSuchBucket");
        };
        if let Some(refusal) = self.check(request) {
            return refusal;
        }
        match (request.method.as_str(), key, request.parameter("uploadId")) {
            (_, _, Some(id)) => self.continue_upload(request, key, &id),
            ("GET", "", _) => self.list(request),
            ("GET", ..) => self.read(request, key),
            ("PUT", ..) => {
                Response::new(200, "").header("etag", &self.insert(key, request.body.clone()))
            }
            ("POST", "", _) if request.parameter("delete").is_some() => {
                let keys = request.elements("Key");
                self.objects.retain(|key, _| !keys.contains(key));
                let deleted =
                    |key: &String| format!("<Deleted><Key>{}</Key></Deleted>", escape(key));
                Response::xml(
                    200,
                    "DeleteResult",
                    &String::from_iter(keys.iter().map(deleted)),
                )
            }
            ("POST", ..) if request.parameter("uploads").is_some() => {
                self.version += 1;
                let id = format!("id+/={}", self.version);
                self.uploads.insert(id.clone(), Vec::new());
                Response::xml(
                    200,
                    "InitiateMultipartUploadResult",
                    &format!("<UploadId>{id}</UploadId>"),
                )
            }
            ("DELETE", ..) => {
                self.objects.remove(key);
                Response::new(204, "")
            }
            _ => Response::error(405, "MethodNotAllowed"),
        }
    }

    fn check(&self, request: &Request) -> Option<Response> {
        let is_put = request.method == "PUT";
        let creates = (is_put && request.parameter("uploadId").is_none())
            || request.parameter("uploads").is_some();
        let encryption = ["", "-aws-kms-key-id"]
            .map(|end| request.header(&format!("x-amz-server-side-encryption{end}")));
        let demanded = if creates && !self.kms_key.is_empty() {
            ["aws:kms", self.kms_key]
        } else {
            ["", ""]
        };
        if !request
            .header("authorization")
            .contains("Credential=tester/")
            || encryption != demanded
        {
            return Some(Response::error(403, "AccessDenied"));
        }
        if request.method != "GET"
            && request.method != "DELETE"
            && request.header("content-length").is_empty()
        {
            return Some(Response::error(411, "MissingContentLength"));
        }
        let is_unproven = (is_put || request.parameter("delete").is_some())
            && request.header("content-md5") != STANDARD.encode(Md5::digest(&request.body));
        is_unproven.then(|| Response::error(400, "InvalidRequest"))
    }

    fn read(&self, request: &Request, key: &str) -> Response {
        let Some((tag, bytes)) = self.objects.get(key) else {
            return Response::error(404, "NoSuchKey");
        };
        if !["", tag].contains(&request.header("if-match")) {
            return Response::error(412, "PreconditionFailed");
        }
        let Some(range) = request.header("range").strip_prefix("bytes=") else {
            return Response::new(200, bytes.clone()).header("etag", tag);
        };
        let start = range.trim_end_matches('-').parse::<usize>().unwrap();
        let len = bytes.len();
        let response = Response::new(206, &bytes[start..]).header("etag", tag);
        response.header("content-range", &format!("bytes {start}-{}/{len}", len - 1))
    }

    fn list(&self, request: &Request) -> Response {
        let parameter = |name| request.parameter(name).unwrap_or_default();
        let prefix = parameter("prefix");
        let groups = parameter("delimiter") == "/";
        let after = match request.parameter("continuation-token") {
            _ if self.is_old => parameter("marker"),
            Some(token) => String::from_utf8(STANDARD.decode(token).unwrap()).unwrap(),
            None => parameter("start-after"),
        };
        let names =
            self.objects
                .keys()
                .filter_map(|key| match key.strip_prefix(&prefix)?.find('/') {
                    Some(slash) if groups => Some(&key[..=prefix.len() + slash]),
                    _ => Some(key.as_str()),
                });
        let names: BTreeSet<_> = names.filter(|name| *name > after.as_str()).collect();
        let page: Vec<_> = names.iter().copied().take(PAGE_LEN).collect();
        let mut content = format!("<IsTruncated>{}</IsTruncated>", names.len() > PAGE_LEN);
        content.extend(
            page.iter()
                .map(|name| match (escape(*name), self.objects.get(*name)) {
                    (name, Some((_, bytes))) => format!(
                        "<Contents><Key>{name}</Key><Size>{}</Size></Contents>",
                        bytes.len()
                    ),
                    (name, None) => {
                        format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>")
                    }
                }),
        );
        if names.len() > PAGE_LEN {
            let last = page[PAGE_LEN - 1];
            content += &match self.is_old {
                true => format!("<NextMarker>{}</NextMarker>", escape(last)),
                false => format!(
                    "<NextContinuationToken>{}</NextContinuationToken>",
                    STANDARD.encode(last)
                ),
            };
        }
        Response::xml(200, "ListBucketResult", &content)
    }

    fn continue_upload(&mut self, request: &Request, key: &str, id: &str) -> Response {
        let Some(mut parts) = self.uploads.remove(id) else {
            return Response::error(404, "NoSuchUpload");
        };
        let tag = |number: usize| format!("\"part {number}\"");
        let next = parts.len() + 1;
        match request.method.as_str() {
            "PUT" if request.parameter("partNumber") == Some(next.to_string()) => {
                parts.push(request.body.clone());
                self.uploads.insert(id.to_owned(), parts);
                Response::new(200, "").header("etag", &tag(next))
            }
            "POST" if request.elements("ETag") == Vec::from_iter((1..next).map(tag)) => {
                let tag = self.insert(key, parts.concat());
                Response::xml(
                    200,
                    "CompleteMultipartUploadResult",
                    &format!("<ETag>{tag}</ETag>"),
                )
            }
            "DELETE" => Response::new(204, ""),
            _ => Response::error(400, "InvalidPart"),
        }
    }
}
