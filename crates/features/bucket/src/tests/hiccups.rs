//! A server that fails for a while, or for good.
use std::net::{TcpListener, TcpStream};
use std::thread;

use super::mock::{End, Mock, Response};
use super::*;

/// Limits under which a stall is short. A busy machine only causes more repetitions.
const HASTY: Limits = Limits {
    silence: Duration::from_millis(300),
    repetitions_max: 100,
    ..ONCE
};

fn with_object(patience: Patience) -> (Mock, S3) {
    let mock = Mock::start();
    mock.state().bucket.insert("p/a", content(1_000));
    let store = open(&mock.url, patience);
    (mock, store)
}

#[test]
fn only_a_patient_archive_outlasts_a_server_that_slows_down() {
    let mock = Mock::start();
    for is_patient in [false, true] {
        let mut refusals = 0..4;
        mock.handle(move |request, bucket| match refusals.next() {
            Some(_) => Response::error(503, "SlowDown"),
            None => bucket.answer(request),
        });
        let settings = Settings {
            is_patient,
            ..settings(&mock.url)
        };
        let (archive, _) = settings.open(&lookup(&KEYS)).unwrap();
        assert_eq!(archive.timelines().is_ok(), is_patient);
    }
}

#[test]
fn a_download_goes_on_where_it_was_cut_as_long_as_it_advances() {
    let limits = Limits {
        repetitions_max: 1,
        ..ONCE
    };
    let (mock, store) = with_object(Patience {
        first: limits,
        later: limits,
    });
    mock.handle(|request, bucket| bucket.answer(request).ending(End::CloseAfter(300)));
    assert_eq!(read(&store, "a").unwrap(), content(1_000));
    assert_eq!(mock.state().requests.len(), 4);
    mock.handle(|request, bucket| bucket.answer(request).ending(End::CloseAfter(0)));
    assert_fails(read(&store, "a"), "cannot read s3://bucket/p/a: ");
}

#[test]
fn a_download_goes_on_if_the_server_ignores_the_range() {
    let (mock, store) = with_object(Patience::READER);
    let mut ends = [300, 200, 700].map(End::CloseAfter).into_iter();
    mock.handle(move |request, bucket| {
        let mut request = request.clone();
        request.headers.remove("range");
        bucket
            .answer(&request)
            .ending(ends.next().unwrap_or(End::Whole))
    });
    assert_eq!(read(&store, "a").unwrap(), content(1_000));
}

#[test]
fn a_download_never_joins_two_objects() {
    let (mock, store) = with_object(Patience::READER);
    for (ignores_condition, cause) in [(false, "PreconditionFailed"), (true, "was replaced")] {
        mock.handle(move |request, bucket| {
            let mut request = request.clone();
            request
                .headers
                .retain(|name, _| !ignores_condition || name != "if-match");
            bucket.insert("p/a", content(1_000));
            bucket.answer(&request).ending(End::CloseAfter(300))
        });
        assert_fails(read(&store, "a"), cause);
    }
}

#[test]
fn silence_has_a_limit_and_is_followed_by_a_repetition() {
    let (mock, store) = with_object(Patience {
        first: HASTY,
        later: HASTY,
    });
    let stall_twice = || {
        let mut ends = [End::Silent, End::StallAfter(50)].into_iter();
        mock.handle(move |request, bucket| {
            bucket
                .answer(request)
                .ending(ends.next().unwrap_or(End::Whole))
        });
    };
    stall_twice();
    assert_eq!(
        store.read_all(&["a".to_owned()]).remove(0).unwrap(),
        content(1_000)
    );
    stall_twice();
    assert_eq!(list(&store, "", "").unwrap(), "a:1000");
}

#[test]
fn repetitions_end_with_the_window_for_all_objects() {
    let limits = Limits {
        window: Duration::from_millis(200),
        repetitions_max: 100,
        ..ONCE
    };
    let (mock, store) = with_object(Patience {
        first: limits,
        later: limits,
    });
    mock.handle(|_, _| Response::error(503, "SlowDown"));
    let results = store.read_all(&vec!["a".to_owned(); 1_000]);
    assert_eq!(results.len(), 1_000);
    for result in results {
        assert_fails(
            result,
            "cannot read s3://bucket/p/a: the server returned SlowDown",
        );
    }
    assert!(mock.state().requests.len() < 200);
}

#[test]
fn a_final_refusal_is_not_repeated() {
    let (mock, store) = with_object(Patience::READER);
    store.dirs("").unwrap();
    for (status, code) in [
        (403, "SignatureDoesNotMatch"),
        (404, "NoSuchBucket"),
        (400, "ExpiredToken"),
    ] {
        mock.handle(move |_, _| Response::error(status, code));
        let error = store.dirs("").unwrap_err().to_string();
        assert!(error.contains(code) && !error.contains("hidden"), "{error}");
        assert_eq!(mock.state().requests.len(), 1);
    }
}

#[test]
fn patience_begins_with_the_first_answer_of_s3() {
    let (mock, store) = with_object(Patience {
        first: ONCE,
        ..Patience::READER
    });
    let fail_once = || {
        let mut page = Some(Response::new(502, "<html></html>"));
        mock.handle(move |request, bucket| page.take().unwrap_or_else(|| bucket.answer(request)));
    };
    fail_once();
    assert_fails(store.dirs(""), "502");
    store.dirs("").unwrap();
    fail_once();
    store.dirs("").unwrap();
}

#[test]
fn cancelling_ends_a_patient_call() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let usage = Arc::<Usage>::default();
    let settings = settings(&endpoint);
    let variables = lookup(&KEYS);
    let store = S3::new(
        &settings,
        "bucket",
        "p",
        &variables,
        Patience::READER,
        Arc::clone(&usage),
    )
    .unwrap();
    let server = thread::spawn(move || -> TcpStream {
        let (stream, _) = listener.accept().unwrap();
        usage.cancel();
        stream
    });
    assert_all_fail(&store, "the member is shutting down");
    server.join().unwrap();
}
