//! A response that is not understood is an error, and never stands for an empty bucket or a finished write.
use super::mock::{Mock, Request, Response};
use super::*;

fn page(status: u16) -> Response {
    let page = Response::new(status, "<html><body><p>Back soon</p></body></html>");
    page.header("content-type", "text/html")
        .header("etag", "\"page\"")
}

fn listing(head: &str, keys: &[&str]) -> Response {
    let object = |key| format!("<Contents><Key>{key}</Key><Size>1</Size></Contents>");
    let objects: String = keys.iter().map(object).collect();
    Response::xml(200, "ListBucketResult", &format!("{head}{objects}"))
}

#[test]
fn the_response_of_a_proxy_fails_each_call() {
    let mock = Mock::start();
    let store = open(&mock.url, NO_REPETITION);
    let responses: [fn() -> Response; 5] = [
        || page(200),
        || page(404),
        || Response::new(404, ""),
        || Response::new(200, "{}"),
        || {
            Response::xml(
                200,
                "ListAllMyBucketsResult",
                "<IsTruncated>false</IsTruncated>",
            )
        },
    ];
    for response in responses {
        mock.handle(move |_, _| response());
        assert_all_fail(&store, "unexpected response");
    }
    mock.handle(|_, _| Response::error(404, "NoSuchBucket"));
    assert_all_fail(&store, "NoSuchBucket");
}

#[test]
fn only_a_read_can_find_that_an_object_does_not_exist() {
    let mock = Mock::start();
    let store = open(&mock.url, NO_REPETITION);
    mock.handle(|_, _| Response::error(404, "NoSuchKey"));
    assert_fails(
        store.dirs(""),
        "cannot list s3://bucket/p/: the server returned NoSuchKey",
    );
    assert_fails(put(&store, "a", b""), "cannot write s3://bucket/p/a");
    store.delete(&["a".to_owned()]).unwrap();
}

#[test]
fn a_listing_that_may_be_incomplete_is_an_error() {
    const CUT: &str = "<IsTruncated>true</IsTruncated>";
    const STUCK: &str =
        "<IsTruncated>true</IsTruncated><NextContinuationToken>x</NextContinuationToken>";
    let mock = Mock::start();
    let store = open(&mock.url, NO_REPETITION);
    let cases: [(&str, &[&str], &str, usize); 6] = [
        (CUT, &["p/d/a", "p/d/b"], "truncated the listing", 2),
        (CUT, &["p/d/b", "p/d/a"], "truncated the listing", 1),
        (CUT, &[], "truncated the listing", 1),
        (STUCK, &["p/d/a"], "truncated the listing", 2),
        ("", &["p/d/a"], "unexpected response", 1),
        (
            "<IsTruncated>false</IsTruncated>",
            &["q/a"],
            "outside this prefix",
            1,
        ),
    ];
    for (head, keys, cause, requests) in cases {
        mock.handle(move |_, _| listing(head, keys));
        assert_fails(list(&store, "d", ""), cause);
        assert_eq!(mock.state().requests.len(), requests, "{head} {keys:?}");
    }
    mock.handle(|_, _| {
        let mut response = listing("<IsTruncated>false</IsTruncated>", &["p/d/a"]);
        response
            .body
            .truncate(response.body.len() - "</ListBucketResult>".len());
        response
    });
    assert_fails(list(&store, "d", ""), "unexpected response");
}

#[test]
fn directories_are_found_if_the_server_ignores_the_delimiter() {
    let mock = Mock::start();
    mock.handle(|_, _| {
        listing(
            "<IsTruncated>false</IsTruncated>",
            &["p/", "p/t/a", "p/t/b", "p/u"],
        )
    });
    assert_eq!(open(&mock.url, NO_REPETITION).dirs("").unwrap(), ["t"]);
}

#[test]
fn each_step_of_an_upload_in_parts_must_be_confirmed() {
    let mock = Mock::start();
    let store = open(&mock.url, NO_REPETITION);
    let bytes = content(LARGE_BYTES);
    let completes =
        |request: &Request| request.method == "POST" && request.parameter("uploadId").is_some();
    let steps: [fn(&Request) -> bool; 3] = [
        |request| request.parameter("uploads").is_some(),
        |request| request.parameter("partNumber").is_some(),
        completes,
    ];
    for is_step in steps {
        mock.handle(move |request, bucket| {
            if is_step(request) {
                page(200)
            } else {
                bucket.answer(request)
            }
        });
        let mut upload = store.create("a", 0).unwrap();
        // A write that has failed must not be forgotten.
        let _ = upload.write_all(&bytes);
        assert_fails(upload.finish(), "unexpected response");
    }
    mock.handle(move |request, bucket| match completes(request) {
        true => Response::error(200, "InternalError"),
        false => bucket.answer(request),
    });
    assert_fails(put(&store, "a", &bytes), "InternalError");
    let state = mock.state();
    assert!(state.bucket.objects.is_empty() && state.bucket.uploads.is_empty());
}
