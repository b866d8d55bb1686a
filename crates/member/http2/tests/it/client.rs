//! Requests of the `h2` crate over an in-memory pipe.
use std::future::poll_fn;
use std::io::IoSlice;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Request};
use quorate_http2::{Config, Connection, Error, StreamId};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

/// Serves a connection that echoes each request body, and returns its length in a trailer.
async fn echo(mut socket: DuplexStream, config: Config) -> Result<(), Error> {
    let mut connection = Connection::<Bytes>::new(config);
    let mut input = BytesMut::new();
    let mut open: Vec<(StreamId, usize)> = Vec::new();
    poll_fn(|cx| {
        loop {
            let is_open = read(&mut socket, cx, &mut input);
            connection.receive(&mut input)?;
            while let Some((id, head)) = connection.accept() {
                assert_eq!(&head.path[..], b"/echo");
                let fields = [(":status", &b"200"[..])].into_iter();
                connection.send_header(id, fields, false).unwrap();
                open.push((id, 0));
            }
            open.retain_mut(|(id, count)| echo_stream(&mut connection, *id, count));
            write(&mut socket, cx, &mut connection);
            if connection.is_finished() {
                return Poll::Ready(Ok(()));
            }
            match is_open {
                Poll::Ready(true) => {}
                Poll::Ready(false) => return Poll::Ready(Ok(())),
                Poll::Pending => return Poll::Pending,
            }
        }
    })
    .await
}

fn echo_stream(connection: &mut Connection<Bytes>, id: StreamId, count: &mut usize) -> bool {
    let cx = Context::from_waker(Waker::noop());
    loop {
        match connection.poll_data(id, &cx) {
            Poll::Ready(Some(Ok(data))) => {
                *count += data.len();
                connection.send_data(id, data).unwrap();
            }
            Poll::Ready(None) => {
                let text = count.to_string();
                let fields = [("count", text.as_bytes())].into_iter();
                connection.send_trailers(id, fields).unwrap();
                return false;
            }
            Poll::Ready(Some(Err(_))) => return false,
            Poll::Pending => return true,
        }
    }
}

fn read(socket: &mut DuplexStream, cx: &mut Context<'_>, input: &mut BytesMut) -> Poll<bool> {
    let mut bytes = [0; 4096];
    let mut buf = ReadBuf::new(&mut bytes);
    Pin::new(socket).poll_read(cx, &mut buf).map(|result| {
        result.unwrap();
        input.extend_from_slice(buf.filled());
        !buf.filled().is_empty()
    })
}

fn write(socket: &mut DuplexStream, cx: &mut Context<'_>, to: &mut Connection<Bytes>) {
    while !to.output().is_empty() {
        let mut slices = [IoSlice::new(&[]); 8];
        let count = to.output().slices(&mut slices);
        match Pin::new(&mut *socket).poll_write_vectored(cx, &slices[..count]) {
            Poll::Ready(Ok(written)) => to.output().advance(written),
            _ => return,
        }
    }
}

/// Sends a body in pieces of `piece` bytes. Returns the body and the trailers of the response.
async fn call(
    client: h2::client::SendRequest<Bytes>,
    authority: &str,
    body: &Bytes,
    piece: usize,
) -> (Vec<u8>, HeaderMap) {
    let mut client = client.ready().await.unwrap();
    let uri = format!("http://{authority}/echo");
    let request = Request::post(uri)
        .header("x-kind", "test")
        .body(())
        .unwrap();
    let (response, mut send) = client.send_request(request, false).unwrap();
    let send_all = async {
        let mut rest = body.clone();
        while !rest.is_empty() {
            send.reserve_capacity(rest.len().min(piece));
            let capacity = poll_fn(|cx| send.poll_capacity(cx)).await.unwrap().unwrap();
            let len = capacity.min(rest.len()).min(piece);
            send.send_data(rest.split_to(len), false).unwrap();
        }
        send.send_data(Bytes::new(), true).unwrap();
    };
    let receive_all = async {
        let mut body = response.await.unwrap().into_body();
        let mut received = Vec::new();
        while let Some(data) = body.data().await {
            let data = data.unwrap();
            body.flow_control().release_capacity(data.len()).unwrap();
            received.extend_from_slice(&data);
        }
        (received, body.trailers().await.unwrap().unwrap())
    };
    tokio::join!(send_all, receive_all).1
}

fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.unwrap().block_on(test)
}

#[test]
fn bodies_of_all_sizes_are_echoed_on_concurrent_streams() {
    run(async {
        for pipe in [100, 9_000, 1 << 20] {
            let (near, far) = tokio::io::duplex(pipe);
            let server = async { echo(far, Config::default()).await.unwrap() };
            let clients = async {
                let (client, connection) = h2::client::handshake(near).await.unwrap();
                let calls = async {
                    for (len, piece) in [
                        (0, 1),
                        (1, 1),
                        (3_000, 7),
                        (70_000, 16_384),
                        (900_000, 50_000),
                    ] {
                        let body: Vec<u8> = (0..=250).cycle().take(len).collect();
                        let body = Bytes::from(body);
                        let three = [(); 3].map(|()| call(client.clone(), "a", &body, piece));
                        let [a, b, c] = three;
                        let (a, b, c) = tokio::join!(a, b, c);
                        for (received, trailers) in [a, b, c] {
                            assert!(received == body[..], "{len} bytes");
                            assert_eq!(trailers["count"], len.to_string());
                        }
                    }
                    drop(client);
                };
                let (_, end) = tokio::join!(calls, connection);
                end.unwrap();
            };
            tokio::join!(server, clients);
        }
    });
}
