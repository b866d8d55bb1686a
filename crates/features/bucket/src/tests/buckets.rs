//! Servers that lack a request, redirect, or hand out credentials.
use std::fs;

use super::mock::{Mock, Response};
use super::*;

fn filled(mock: &Mock) -> Vec<String> {
    let names = Vec::from_iter((0..20).map(|number| format!("{number:02}")));
    for name in &names {
        mock.state().bucket.insert(&format!("p/{name}"), Vec::new());
    }
    names
}

#[test]
fn objects_are_deleted_one_by_one_unless_the_server_confirms_all() {
    let mock = Mock::start();
    let store = open(&mock.url, Patience::READER);
    store.delete(&filled(&mock)).unwrap();
    assert_eq!(mock.state().requests.len(), 1);
    let refusals: [fn() -> Response; 5] = [
        || Response::error(501, "NotImplemented"),
        || Response::error(400, "MissingArgument"),
        || Response::error(500, "InternalError"),
        || Response::new(405, ""),
        || {
            Response::xml(
                200,
                "DeleteResult",
                "<Error><Key>other</Key><Code>X</Code></Error>",
            )
        },
    ];
    for refusal in refusals {
        mock.handle(move |request, bucket| {
            if request.method == "POST" {
                refusal()
            } else {
                bucket.answer(request)
            }
        });
        store.delete(&filled(&mock)).unwrap();
        assert!(mock.state().bucket.objects.is_empty());
    }
}

#[test]
fn an_object_that_is_not_deleted_is_named() {
    let mock = Mock::start();
    let result = "<Deleted><Key>p/a</Key></Deleted><Error><Key>p/b</Key><Code>AccessDenied</Code></Error><Deleted><Key>p/c</Key></Deleted>";
    mock.handle(|request, _| match request.method.as_str() {
        "POST" => Response::xml(200, "DeleteResult", result),
        _ => Response::error(403, "AccessDenied"),
    });
    let deleted = open(&mock.url, NO_REPETITION).delete(&["a", "b", "c"].map(str::to_owned));
    assert_fails(
        deleted,
        "cannot delete s3://bucket/p/b: the server returned AccessDenied",
    );
    assert_eq!(mock.state().requests.len(), 2);
}

fn redirect(mock: &Mock, status: u16, server: String) {
    mock.handle(move |request, _| {
        let location = format!("{server}{}", &request.url[url::Position::BeforePath..]);
        Response::error(status, "Redirect").header("location", &location)
    });
}

#[test]
fn a_temporary_redirect_is_followed_on_the_same_host() {
    let front = Mock::start();
    let back = Mock::start();
    let store = open(&front.url, NO_REPETITION);
    redirect(&front, 307, back.url.clone());
    put(&store, "t/a", b"moved").unwrap();
    assert_eq!(read(&store, "t/a").unwrap(), b"moved");
    assert_eq!(list(&store, "t", "").unwrap(), "a:5");
    store.delete(&["t/a".to_owned()]).unwrap();
    assert_eq!(back.state().requests.len(), 4);

    redirect(&front, 307, back.url.replace("127.0.0.1", "localhost"));
    assert_all_fail(&store, "not following the redirect");
    redirect(&front, 302, back.url.clone());
    assert_all_fail(&store, "not following the redirect");
    redirect(&front, 307, front.url.clone());
    assert_all_fail(&store, "too many redirects");
    assert_eq!(back.state().requests.len(), 4);
}

#[test]
fn the_region_of_a_bucket_is_named() {
    let mock = Mock::start();
    for (status, code) in [
        (301, "PermanentRedirect"),
        (400, "AuthorizationHeaderMalformed"),
    ] {
        mock.handle(move |_, _| {
            Response::error(status, code).header("x-amz-bucket-region", "eu-west-3")
        });
        assert_all_fail(&open(&mock.url, Patience::READER), "in region eu-west-3");
    }
}

/// Starts a server that also serves STS, and hands out this session token.
fn with_sts(token: &'static str) -> Mock {
    let mock = Mock::start();
    mock.handle(move |request, bucket| match request.parameter("WebIdentityToken").as_deref() {
        Some("identity") => {
            let credentials = format!(
                "<AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>tester</AccessKeyId>\
                 <SecretAccessKey>s</SecretAccessKey><SessionToken>{token}</SessionToken>\
                 <Expiration>2999-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult>"
            );
            Response::xml(200, "AssumeRoleWithWebIdentityResponse", &credentials)
        }
        Some(_) => Response::xml(400, "ErrorResponse", "<Error><Code>InvalidIdentityToken</Code></Error>"),
        None if request.header("x-amz-security-token") == token => bucket.answer(request),
        None => Response::error(403, "InvalidToken"),
    });
    mock
}

/// Lists with a web identity. The proxy gets every request, so none can leave this machine.
fn list_as(
    identity: &str,
    proxy: &Mock,
    variable: (&str, &str),
) -> Result<Vec<String>, StoreError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, identity).unwrap();
    let path = file.path().to_str().unwrap();
    let variables = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", path),
        ("AWS_ROLE_ARN", "role"),
        variable,
    ];
    let settings = Settings {
        proxy: proxy.url.clone(),
        ..settings("http://localhost:1")
    };
    open_with(&settings, &variables, Patience::READER).dirs("")
}

#[test]
fn a_web_identity_goes_to_the_named_server() {
    for (name, sts) in [
        ("AWS_ENDPOINT_URL_STS", "POST http://localhost:2/?"),
        ("AWS_ENDPOINT_URL", "POST http://localhost:2/?"),
        ("UNRELATED", "POST http://localhost:1/?"),
    ] {
        let mock = with_sts("session");
        list_as("identity", &mock, (name, "http://localhost:2")).unwrap();
        let requests = &mock.state().requests;
        assert!(requests[0].starts_with(sts), "{requests:?}");
        assert!(
            requests[1].starts_with("GET http://localhost:1/bucket?"),
            "{requests:?}"
        );
    }
}

#[test]
fn bad_credentials_of_sts_fail_at_once() {
    let mock = with_sts("line\nbreak");
    let variable = ("UNRELATED", "");
    assert_fails(
        list_as("forged", &mock, variable),
        "cannot get credentials: the server returned InvalidIdentityToken",
    );
    assert_fails(list_as("identity", &mock, variable), "malformed");
    assert_eq!(mock.state().requests.len(), 2);
}

#[test]
fn credentials_of_a_container_do_not_pass_the_proxy() {
    let agent = Mock::start();
    let proxy = Mock::start();
    let credentials = r#"{"AccessKeyId":"tester","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}"#;
    agent.handle(move |_, _| Response::new(200, credentials));
    let file = tempfile::NamedTempFile::new().unwrap();
    let variables = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", agent.url.as_str()),
        (
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            file.path().to_str().unwrap(),
        ),
    ];
    let settings = Settings {
        proxy: proxy.url.clone(),
        instance_credentials: true,
        ..settings("http://localhost:1")
    };
    open_with(&settings, &variables, NO_REPETITION)
        .dirs("")
        .unwrap();
    assert_eq!(agent.state().requests.len(), 1);
    assert_eq!(proxy.state().requests.len(), 1);
}
