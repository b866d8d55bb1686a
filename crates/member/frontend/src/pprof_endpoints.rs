//! The HTTP endpoints under `/debug/pprof/`.
//!
//! Source: etcd v3.7.1 pkg/debugutil/pprof.go `PProfHandlers`; Go 1.26 net/http/pprof/pprof.go.
use std::io;
use std::time::Duration;

use bytes::Bytes;
use quorate_profile::{Profile, cpu_profile, heap_profile, thread_profile};
use tokio::sync::{Semaphore, oneshot, watch};

use crate::call::Call;
use crate::http_route::HttpRoute;
use crate::method::Method;
use crate::redirect::redirect_to;
use crate::service_api::{
    HttpRequest, HttpResponse, LocalBoxFuture, RequestStream, ResponseSink, Service, UnaryResponse,
};
use crate::shedder::LoadShedder;
use crate::status::Status;

const PREFIX: &str = "/debug/pprof/";
/// Seconds of a CPU profile whose request names none.
const CPU_SECONDS: u64 = 30;
/// Longest profile, in seconds. A CPU profile excludes others, also if its client has left unnoticed.
const SECONDS_MAX: u64 = 600;
/// Largest number of profiles that are recorded at once, in the process.
const PROFILES_MAX: usize = 8;

static PROFILES: Semaphore = Semaphore::const_new(PROFILES_MAX);

const PLAIN_TEXT: &str = "text/plain; charset=utf-8";
const INDEX: &str = r#"<html>
<head><title>/debug/pprof/</title></head>
<body>
<p>Profiles for <code>go tool pprof</code>. With <code>debug=1</code> they are text.</p>
<ul>
<li><a href="profile?seconds=30">profile</a>: use of the CPU during the next <code>seconds</code></li>
<li><a href="heap?debug=1">heap</a>: memory in use; with <code>seconds</code>, its change during that time</li>
<li><a href="allocs?debug=1">allocs</a>: all allocations; with <code>seconds</code>, those during that time</li>
<li><a href="threadcreate?debug=1">threadcreate</a>, <a href="goroutine?debug=1">goroutine</a>: threads by name</li>
<li><a href="cmdline">cmdline</a>: the command line, without secrets</li>
</ul>
<p>block, mutex and trace exist only in Go programs.</p>
</body>
</html>
"#;

/// Service that serves profiles of this process under `/debug/pprof/`, and passes all else to another service.
#[derive(Debug)]
pub struct ProfiledService<S> {
    inner: S,
    command_line: Option<Vec<String>>,
    is_stopped: watch::Sender<bool>,
    release_memory: fn(),
}

impl<S> ProfiledService<S> {
    /// Wraps a service. `command_line` is shown to clients; without one, no profiles are served.
    ///
    /// Heap profiles are empty unless the program uses [`quorate_profile::SamplingAllocator`] and has enabled it.
    pub fn new(inner: S, command_line: Option<Vec<String>>) -> Self {
        Self {
            inner,
            command_line,
            is_stopped: watch::Sender::new(false),
            release_memory: || {},
        }
    }

    /// Sets a function that makes the allocator return free memory to the system. It runs after each profile, on the thread
    /// that has freed the tables of symbols. These are larger than the heap of a small member.
    #[must_use]
    pub fn with_memory_release(mut self, release: fn()) -> Self {
        self.release_memory = release;
        self
    }
}

impl<S: Service> Service for ProfiledService<S> {
    #[inline]
    fn unary(&self, method: Method, call: Call, body: Bytes) -> UnaryResponse {
        self.inner.unary(method, call, body)
    }

    fn stream(
        &self,
        method: Method,
        call: Call,
        inbound: RequestStream,
        outbound: ResponseSink,
    ) -> LocalBoxFuture<Result<(), Status>> {
        self.inner.stream(method, call, inbound, outbound)
    }

    /// Serves the paths under `/debug/pprof/` if profiles are enabled, and passes all others to the inner service.
    fn http(&self, request: HttpRequest) -> LocalBoxFuture<HttpResponse> {
        let Some(command_line) = &self.command_line else {
            return self.inner.http(request);
        };
        let record = |source| -> LocalBoxFuture<HttpResponse> {
            Box::pin(serve_profile(
                source,
                request.clone(),
                self.is_stopped.subscribe(),
                self.release_memory,
            ))
        };
        let response = match request.path.strip_prefix(PREFIX) {
            None if PREFIX.strip_suffix('/') == Some(&request.path) => {
                redirect_to(&request, PREFIX)
            }
            None => return self.inner.http(request),
            Some("profile") => return record(Source::Cpu),
            Some("heap") => return record(Source::Snapshot(|| Ok(heap_profile()))),
            Some("allocs") => {
                return record(Source::Snapshot(|| {
                    Ok(heap_profile().with_allocations_first())
                }));
            }
            Some("goroutine" | "threadcreate") => return record(Source::Snapshot(thread_profile)),
            Some("") => response(200, "text/html; charset=utf-8", INDEX),
            Some("cmdline") => response(200, PLAIN_TEXT, command_line.join("\0")),
            // This tells pprof not to ask for names. The profiles contain them.
            Some("symbol") => response(200, PLAIN_TEXT, "num_symbols: 0\n"),
            Some(name @ ("block" | "mutex" | "trace")) => error(
                404,
                &format!("Unknown profile: {name} exists only in Go programs; see {PREFIX}"),
            ),
            Some(_) => error(404, "Unknown profile"),
        };
        Box::pin(std::future::ready(response))
    }

    fn http_routes(&self) -> &[HttpRoute] {
        self.inner.http_routes()
    }

    fn load_shedder(&self) -> Option<LoadShedder> {
        self.inner.load_shedder()
    }

    fn stop(&self) {
        self.is_stopped.send_replace(true);
        self.inner.stop();
    }

    fn tick(&self, now_ms: u64) {
        self.inner.tick(now_ms);
    }

    fn next_tick_ms(&self, now_ms: u64) -> u64 {
        self.inner.next_tick_ms(now_ms)
    }
}

#[derive(Clone, Copy)]
enum Source {
    Cpu,
    /// State at one time. A request with a duration gets the difference of two.
    Snapshot(fn() -> io::Result<Profile>),
}

/// Records a profile as the parameters `seconds` and `debug` ask, and returns the HTTP response. A stop of the server ends
/// the recording, with status 503. `release_memory` runs after the encoding, to return the memory of the symbol tables.
async fn serve_profile(
    source: Source,
    request: HttpRequest,
    mut is_stopped: watch::Receiver<bool>,
    release_memory: fn(),
) -> HttpResponse {
    let seconds = match requested_seconds(source, &request) {
        Ok(seconds) => seconds,
        Err(response) => return response,
    };
    let debug_level = parameter(&request, "debug").and_then(|level| level.parse::<i64>().ok());
    let is_text = debug_level.is_some_and(|level| level != 0);
    let encode = move |profile: Profile| {
        let body = match is_text {
            true => profile.to_text().into_bytes(),
            false => profile.to_pprof(),
        };
        release_memory();
        body
    };
    let recorded = tokio::select! {
        recorded = record(source, Duration::from_secs(seconds), encode) => recorded,
        _ = is_stopped.wait_for(|is_stopped| *is_stopped) => return error(503, "The server is stopping"),
    };
    match (recorded, source) {
        (Ok(body), _) if is_text => response(200, PLAIN_TEXT, body),
        (Ok(body), _) => {
            let mut response = response(200, "application/octet-stream", body);
            let name = request.path.strip_prefix(PREFIX).unwrap_or_default();
            let disposition = format!("attachment; filename=\"{name}\"");
            response
                .headers
                .push(("content-disposition", disposition.into()));
            response
        }
        (Err(cause), Source::Cpu) => {
            error(500, &format!("Could not enable CPU profiling: {cause}"))
        }
        (Err(cause), _) => error(500, &format!("Could not collect the profile: {cause}")),
    }
}

/// Returns the duration of a profile from the parameter `seconds`, or the response for an invalid value.
///
/// If the value is missing, malformed or 0, a CPU profile takes [`CPU_SECONDS`]. A snapshot without the parameter gets 0.
fn requested_seconds(source: Source, request: &HttpRequest) -> Result<u64, HttpResponse> {
    let text = parameter(request, "seconds");
    let seconds = text.and_then(|text| text.parse().ok()).unwrap_or(0);
    if seconds > SECONDS_MAX {
        let text = format!("invalid value for \"seconds\" - must be at most {SECONDS_MAX}");
        return Err(error(400, &text));
    }
    if seconds > 0 {
        return Ok(seconds);
    }
    match source {
        Source::Cpu => Ok(CPU_SECONDS),
        Source::Snapshot(_) if text.is_none() => Ok(0),
        Source::Snapshot(_) => Err(error(
            400,
            "invalid value for \"seconds\" - must be a positive integer",
        )),
    }
}

/// Records and encodes a profile. For a snapshot, a `duration` above zero gives the change during that time. Fails if too
/// many profiles are being recorded. Dropping the future ends the recording.
async fn record(
    source: Source,
    duration: Duration,
    encode: impl FnOnce(Profile) -> Vec<u8> + Send + 'static,
) -> io::Result<Vec<u8>> {
    let too_many = |_| io::Error::other("too many profiles are being recorded");
    let permit = PROFILES.try_acquire().map_err(too_many)?;
    let earlier = match source {
        Source::Snapshot(take) if !duration.is_zero() => {
            let earlier = on_own_thread(move |_| take()).await?;
            tokio::time::sleep(duration).await;
            Some(earlier)
        }
        _ => None,
    };
    let work = move |is_canceled: &dyn Fn() -> bool| {
        let _permit = permit;
        let profile = match (source, earlier) {
            (Source::Cpu, _) => cpu_profile(duration, is_canceled)?,
            (Source::Snapshot(take), Some(earlier)) => take()?.since(earlier),
            (Source::Snapshot(take), None) => take()?,
        };
        match is_canceled() {
            true => Err(io::ErrorKind::Interrupted.into()),
            false => Ok(encode(profile)),
        }
    };
    on_own_thread(work).await
}

/// Runs `work` on a new thread. The function that `work` receives returns true once the future is dropped. The blocking
/// pool is not used, since a profile would occupy a thread that large reads need for its whole duration.
async fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce(&dyn Fn() -> bool) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    std::thread::Builder::new()
        .name("profile".to_owned())
        .spawn(move || {
            let result = work(&|| sender.is_closed());
            // The client may be gone.
            let _ = sender.send(result);
        })?;
    result.await.map_err(io::Error::other)?
}

/// Returns the first value of a query parameter, unless it is empty.
fn parameter<'a>(request: &'a HttpRequest, name: &str) -> Option<&'a str> {
    let mut pairs = request
        .query
        .split('&')
        .filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(key, _)| *key == name)?;
    Some(value).filter(|value| !value.is_empty())
}

fn response(status: u16, content_type: &'static str, body: impl Into<Bytes>) -> HttpResponse {
    HttpResponse {
        status,
        headers: vec![
            ("content-type", content_type.into()),
            ("x-content-type-options", "nosniff".into()),
        ],
        body: body.into(),
    }
}

/// Creates an error response with the header field that makes pprof show its text.
fn error(status: u16, text: &str) -> HttpResponse {
    let mut response = response(status, PLAIN_TEXT, format!("{text}\n"));
    response.headers.push(("x-go-pprof", "1".into()));
    response
}
