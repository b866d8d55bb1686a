//! The command `console`: serves the pages on loopback, and makes their calls with the certificate and user of the command.
//!
//! Other users of the machine reach that port too, so the API needs a secret. It is in the fragment of the address, which a
//! browser sends to nobody.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_console::{Access, BODY_BYTES_MAX, PATH, Route, Session, error_response, respond};
use tokio::net::TcpListener;

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::global_flags::USER;
use crate::cli::invocation::Invocation;
use crate::commands::member::member_list;
use crate::failure::{Failure, Outcome};
use crate::shared::connection_flags::connection_flags;
use crate::shared::insight::Remote;
use crate::shared::interrupt::Interrupt;
use crate::terminal::{print, print_error};

const ALLOW_EDITS: Flag<bool> = Flag::new("allow-edits", "let the console put and delete keys");
const LISTEN: Flag<String> = Flag::new(
    "listen",
    "loopback address and port to listen on (port 0 picks a free one)",
)
.default("127.0.0.1:0");

pub(crate) const COMMAND: Command = Command::new(
    "console [options]",
    "Serves the web console locally, using this command's credentials",
    |call| block_on(console(call)),
)
.under(Heading::Maintenance)
.flags(&[&ALLOW_EDITS, &LISTEN])
.quiet();

const CONNECTIONS_MAX: usize = 64;
/// Pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

struct Console<'a> {
    cluster: Remote<'a>,
    session: Session,
    secret: String,
}

/// Runs `console`: prints the URL with a new secret, and serves requests until a signal arrives.
async fn console(invocation: Invocation) -> Outcome {
    let address = loopback_address(&invocation.flags.get(&LISTEN))?;
    let ctx = invocation.connect().await?;
    // This call only tests the connection, so that no URL is printed for an unreachable cluster.
    member_list(&ctx, false).await?;
    let cannot_listen = |error| Failure::error(format!("cannot listen on {address}: {error}"));
    let listener = TcpListener::bind(address).await.map_err(cannot_listen)?;
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|error| Failure::error(error.to_string()))?;
    let login = ctx.flags.get(&USER);
    let console = Console {
        cluster: Remote::new(&ctx),
        session: Session {
            source: ctx.settings.endpoints.join(", "),
            user: login.split(':').next().unwrap_or_default().to_owned(),
            connection_flags: Some(connection_flags(&ctx.flags, &ctx.settings)),
            has_login: false,
            allows_edits: ctx.flags.get(&ALLOW_EDITS),
            release: env!("CARGO_PKG_VERSION"),
        },
        secret: format!("{:032x}", u128::from_le_bytes(random)),
    };
    let mut interrupt = Interrupt::unless_ignored()?;
    let bound = listener.local_addr().map_err(cannot_listen)?;
    print(format!("http://{bound}{PATH}#secret={}\n", console.secret).as_bytes());
    print_error(
        "Open this URL in a browser. Anyone who uses it has this command's permissions until you press Ctrl-C.",
    );
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((socket, _)) => {
                    let service = service_fn(async |request| {
                        let response = console.respond(request).await;
                        Ok::<_, Infallible>(response.map(Full::new))
                    });
                    let mut server = http1::Builder::new();
                    server.timer(TokioTimer::new());
                    connections.push(server.serve_connection(TokioIo::new(socket), service));
                }
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            },
            Some(_) = connections.next() => {}
            () = interrupt.wait() => return Ok(()),
        }
    }
}

/// Parses the value of `--listen`, which must be a loopback address with a port.
fn loopback_address(listen: &str) -> Outcome<SocketAddr> {
    match listen
        .replace("localhost:", "127.0.0.1:")
        .parse::<SocketAddr>()
    {
        Ok(address) if address.ip().is_loopback() => Ok(address),
        _ => Err(Failure::bad_args(
            "--listen must be a loopback address with a port, such as 127.0.0.1:8080",
        )),
    }
}

impl Console<'_> {
    /// Serves a page to anyone, or an API call to a client that sends the secret.
    async fn respond(&self, request: Request<Incoming>) -> Response<Bytes> {
        let (head, body) = request.into_parts();
        // `route` answers requests for pages and rejects invalid ones. Only API calls continue below.
        let name = match Access::default().route(&head, false) {
            Route::Done(response) => return response,
            Route::Api(name) => name,
        };
        let given = head
            .headers
            .get("authorization")
            .map_or(&[][..], |value| value.as_bytes());
        // The comparison takes constant time, so that it does not reveal how much of the secret is right.
        let difference = given
            .iter()
            .zip(self.secret.bytes())
            .fold(0, |bits, (given, secret)| bits | (given ^ secret));
        if difference != 0 || given.len() != self.secret.len() {
            return error_response(
                StatusCode::UNAUTHORIZED,
                "open the URL printed by `quoratectl console`",
            );
        }
        match Limited::new(body, BODY_BYTES_MAX).collect().await {
            Ok(body) => respond(&self.cluster, &self.session, name, &body.to_bytes()).await,
            Err(_) => error_response(StatusCode::PAYLOAD_TOO_LARGE, "the request is too large"),
        }
    }
}
