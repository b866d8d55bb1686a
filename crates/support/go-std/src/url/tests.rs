use super::*;

/// URLs that etcd 3.7.1 accepts, as it prints them, with host and path.
#[rustfmt::skip]
const ACCEPTED: &[(&str, &str, &str, &str)] = &[
    ("http://a:99999", "http://a:99999", "a:99999", ""),
    ("http://localhost:2379", "http://localhost:2379", "localhost:2379", ""),
    (" HTTP://127.0.0.1:0 ", "http://127.0.0.1:0", "127.0.0.1:0", ""),
    ("http://u:p@a:1", "http://u:p@a:1", "a:1", ""),
    ("http://u@a:1", "http://u@a:1", "a:1", ""),
    ("http://a:1?x", "http://a:1?x", "a:1", ""),
    ("http://a:1?", "http://a:1?", "a:1", ""),
    ("http://a:1#x", "http://a:1#x", "a:1", ""),
    ("http://a:1#", "http://a:1", "a:1", ""),
    ("http://:2379", "http://:2379", ":2379", ""),
    ("http://a.b:", "http://a.b:", "a.b:", ""),
    ("https://[::1]:2380", "https://[::1]:2380", "[::1]:2380", ""),
    ("https://[::1%25eth0]:2380", "https://[::1%25eth0]:2380", "[::1%eth0]:2380", ""),
    ("https://[::ffff:1.2.3.4]:2380", "https://[::ffff:1.2.3.4]:2380", "[::ffff:1.2.3.4]:2380", ""),
    ("unix://localhost:20000", "unix://localhost:20000", "localhost:20000", ""),
    ("unix:///run/x.sock", "unix:///run/x.sock", "", "/run/x.sock"),
    ("unix:run/x.sock", "unix:run/x.sock", "", ""),
    ("unix:/run/x.sock", "unix:/run/x.sock", "", "/run/x.sock"),
    ("unix://", "unix:", "", ""),
    ("unix:", "unix:", "", ""),
    ("unix://a/%7a", "unix://a/%7a", "a", "/z"),
    ("unix://a/b c", "unix://a/b%20c", "a", "/b c"),
    ("unix:///a%20b", "unix:///a%20b", "", "/a b"),
    ("unix://1:2:3", "unix://1:2:3", "1:2:3", ""),
    ("http://%c3%a9:2380", "http://%C3%A9:2380", "é:2380", ""),
    ("http://é:2380", "http://%C3%A9:2380", "é:2380", ""),
    ("http://a\"<>:1", "http://a\"<>:1", "a\"<>:1", ""),
    ("http://a:1#a b", "http://a:1#a%20b", "a:1", ""),
    ("http://a:1?a b", "http://a:1?a b", "a:1", ""),
    ("http://a:1?é", "http://a:1?é", "a:1", ""),
    ("http://u;=@a:1", "http://u;=@a:1", "a:1", ""),
    ("http://u:p:q@a:1", "http://u:p%3Aq@a:1", "a:1", ""),
    ("http://u:@a:1", "http://u:@a:1", "a:1", ""),
    ("http://@a:1", "http://@a:1", "a:1", ""),
    ("http://a@b@c:1", "http://a%40b@c:1", "c:1", ""),
    ("unix://a?", "unix://a?", "a", ""),
    ("unix:a?b", "unix:a?b", "", ""),
    ("unix:a#b", "unix:a#b", "", ""),
    ("unix://u@/x", "unix://u@/x", "", "/x"),
    ("unix:////x", "unix:////x", "", "//x"),
    ("unix://x/y//z", "unix://x/y//z", "x", "/y//z"),
    ("unix://x/[y]", "unix://x/[y]", "x", "/[y]"),
    ("unix://x/a:b@c", "unix://x/a:b@c", "x", "/a:b@c"),
    ("unix://x/a;b,c", "unix://x/a;b,c", "x", "/a;b,c"),
    ("unix://x/é", "unix://x/%C3%A9", "x", "/é"),
    ("unix://x/%c3%a9", "unix://x/%c3%a9", "x", "/é"),
    ("unix://x/%C3%A9", "unix://x/%C3%A9", "x", "/é"),
    ("unix://x/a%2fb", "unix://x/a%2fb", "x", "/a/b"),
    ("unix://x/*", "unix://x/*", "x", "/*"),
    ("unix://x/a!b'c(d)", "unix://x/a!b'c(d)", "x", "/a!b'c(d)"),
    ("unix://x/\"q\"", "unix://x/%22q%22", "x", "/\"q\""),
    ("unix://[::1%25%41]", "unix://[::1%25A]", "[::1%A]", ""),
    ("http://a:1#é!'()*", "http://a:1#%C3%A9!%27()*", "a:1", ""),
    ("http://a,b:1", "http://a,b:1", "a,b:1", ""),
    ("http://\u{00a0}a:1", "http://%C2%A0a:1", "\u{00a0}a:1", ""),
    ("\u{00a0}http://a:1\u{0085}", "http://a:1", "a:1", ""),
];

/// URLs that etcd 3.7.1 rejects, with its error.
#[rustfmt::skip]
const REJECTED: &[(&str, &str)] = &[
    ("http://a:1/", "URL must not contain a path: http://a:1/"),
    ("http://a:1/?x", "URL must not contain a path: http://a:1/?x"),
    ("https://[zz]:2380", "parse \"https://[zz]:2380\": invalid host: ParseAddr(\"zz\"): unable to parse IP"),
    ("https://[1.2.3.4]:2380", "parse \"https://[1.2.3.4]:2380\": invalid IP-literal"),
    ("http://::1:2379", "parse \"http://::1:2379\": invalid port \"::1:2379\" after host"),
    ("http://[::1]", "URL address does not have the form \"host:port\": http://[::1]"),
    ("http://[::1", "parse \"http://[::1\": missing ']' in host"),
    ("http://a[b]:1", "parse \"http://a[b]:1\": invalid IP-literal"),
    ("http://a]b:1", "URL address does not have the form \"host:port\": http://a]b:1"),
    ("unix://a/%zz", "parse \"unix://a/%zz\": invalid URL escape \"%zz\""),
    ("unix://a b", "parse \"unix://a b\": invalid character \" \" in host name"),
    ("unix://a:x", "parse \"unix://a:x\": invalid port \":x\" after host"),
    ("unix://{{ip}}", "parse \"unix://{{ip}}\": invalid character \"{\" in host name"),
    ("http://{{ip}}:2380", "parse \"http://{{ip}}:2380\": invalid character \"{\" in host name"),
    ("http://a%zz:2380", "parse \"http://a%zz:2380\": invalid URL escape \"%zz\""),
    ("http://a%41:2380", "parse \"http://a%41:2380\": invalid URL escape \"%41\""),
    ("http://a b:1", "parse \"http://a b:1\": invalid character \" \" in host name"),
    ("http://a\n:1", "parse \"http://a\\n:1\": net/url: invalid control character in URL"),
    ("http://a\x7f:1", "parse \"http://a\\x7f:1\": net/url: invalid control character in URL"),
    ("http:a:1", "URL address does not have the form \"host:port\": http:a:1"),
    ("http:/x:1", "URL address does not have the form \"host:port\": http:/x:1"),
    ("http//x:1", "URL scheme must be http, https, unix, or unixs: http//x:1"),
    ("127.0.0.1:2380", "parse \"127.0.0.1:2380\": first path segment in URL cannot contain colon"),
    ("localhost:2380", "URL scheme must be http, https, unix, or unixs: localhost:2380"),
    (":1", "parse \":1\": missing protocol scheme"),
    ("x", "URL scheme must be http, https, unix, or unixs: x"),
    ("", "URL scheme must be http, https, unix, or unixs: "),
    ("*", "URL scheme must be http, https, unix, or unixs: *"),
    ("1a:b", "parse \"1a:b\": first path segment in URL cannot contain colon"),
    ("é:b", "parse \"é:b\": first path segment in URL cannot contain colon"),
    ("a/b:c", "URL scheme must be http, https, unix, or unixs: a/b:c"),
    ("ftp://a:1", "URL scheme must be http, https, unix, or unixs: ftp://a:1"),
    ("http://foo", "URL address does not have the form \"host:port\": http://foo"),
    ("http://x:1a", "parse \"http://x:1a\": invalid port \":1a\" after host"),
    ("http://a:+1", "parse \"http://a:+1\": invalid port \":+1\" after host"),
    ("http://a:b", "parse \"http://a:b\": invalid port \":b\" after host"),
    ("http://a^:1", "parse \"http://a^:1\": invalid character \"^\" in host name"),
    ("http://a|b\\:1", "parse \"http://a|b\\\\:1\": invalid character \"|\" in host name"),
    ("http://u%zz@a:1", "parse \"http://u%zz@a:1\": invalid URL escape \"%zz\""),
    ("http://u é@a:1", "parse \"http://u é@a:1\": net/url: invalid userinfo"),
    ("http://a:1#%zz", "parse \"http://a:1#%zz\": invalid URL escape \"%zz\""),
    ("unix://x%3a", "parse \"unix://x%3a\": invalid URL escape \"%3a\""),
    ("unix://[::1%25a b]", "parse \"unix://[::1%25a b]\": invalid character \" \" in host name"),
    ("http://a:1%", "parse \"http://a:1%\": invalid port \":1%\" after host"),
    ("http://a%:1", "parse \"http://a%:1\": invalid URL escape \"%:1\""),
    ("http://[::1]a:1", "parse \"http://[::1]a:1\": invalid port \"a:1\" after host"),
];

#[test]
fn urls_are_accepted_and_printed_as_by_etcd() {
    for (given, printed, host, path) in ACCEPTED {
        let url = Url::parse_for_member(given).unwrap();
        assert_eq!(
            (url.as_str(), url.host(), url.path()),
            (*printed, *host, *path)
        );
        assert_eq!(Url::parse_for_member(printed).unwrap().as_str(), *printed);
    }
}

#[test]
fn urls_are_rejected_in_the_words_of_etcd() {
    for (given, error) in REJECTED {
        assert_eq!(Url::parse_for_member(given).unwrap_err(), *error);
    }
}

#[test]
fn hosts_and_ports_are_split_as_by_go() {
    for (text, parts) in [
        ("a:1", Some(("a", "1"))),
        ("[::1]:2", Some(("::1", "2"))),
        (":", Some(("", ""))),
        ("a", None),
        ("::1:2", None),
        ("[::1]", None),
        ("[a]b:1", None),
        ("a]:1", None),
    ] {
        assert_eq!(split_host_port(text), parts, "{text}");
    }
}
