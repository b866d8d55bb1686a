//! The addresses to which requests, and so data and tokens, may go.
use url::{Host, Url};

use crate::SettingsError;
use crate::settings::error;

/// Returns the URL of a bucket. `endpoint` is `None` for Amazon's server. The bucket's name becomes the first label of
/// the host name if `is_virtual_hosted`, and the last part of the path otherwise.
pub(super) fn bucket_url(
    endpoint: Option<&Url>,
    region: &str,
    bucket: &str,
    is_virtual_hosted: bool,
) -> Result<Url, SettingsError> {
    let mut url = match endpoint {
        Some(endpoint) => endpoint.clone(),
        None => amazon_url("s3", region)?,
    };
    if is_virtual_hosted {
        let no_host_name =
            || error("--backup-virtual-hosted requires an endpoint with a host name");
        let domain = url.domain().ok_or_else(no_host_name)?;
        let host = format!("{bucket}.{domain}");
        url.set_host(Some(&host)).map_err(|_| no_host_name())?;
    } else {
        url.set_path(&format!("{}/{bucket}", url.path().trim_end_matches('/')));
    }
    Ok(url)
}

/// Returns the URL of STS: the first of `endpoints` that is not Amazon's, because MinIO and Ceph serve both at one address.
pub(super) fn sts_url(endpoints: [Option<&Url>; 2], region: &str) -> Result<Url, SettingsError> {
    let other = endpoints.into_iter().flatten().find(|url| !is_amazon(url));
    other.cloned().map_or_else(|| amazon_url("sts", region), Ok)
}

/// Returns true if a request for `key` may follow a redirect. The target must have the same key and query, keep TLS,
/// have no credentials in its URL, and be the same host, a subdomain of it, or another endpoint of Amazon S3.
pub(super) fn may_follow(from: &Url, to: &Url, key: &str) -> bool {
    let is_same_operator = match (from.host(), to.host()) {
        (Some(Host::Domain(old)), Some(Host::Domain(new))) => {
            is_within(new, old) || (is_amazon(from) && is_amazon(to))
        }
        (old, new) => old == new,
    };
    is_same_operator
        && (to.scheme() == "https" || to.scheme() == from.scheme())
        && !to.authority().contains('@')
        && to.path().ends_with(key)
        && to.query_pairs().eq(from.query_pairs())
}

fn amazon_url(service: &str, region: &str) -> Result<Url, SettingsError> {
    let country = if region.starts_with("cn-") { ".cn" } else { "" };
    let url = Url::parse(&format!(
        "https://{service}.{region}.amazonaws.com{country}"
    ));
    url.map_err(|_| error(format!("{region:?} is not a valid region")))
}

/// Returns true if the URL is an endpoint of Amazon S3.
fn is_amazon(url: &Url) -> bool {
    let host = url.domain().unwrap_or_default();
    // Machines and load balancers of Amazon's customers have names in these domains too.
    let is_s3 = |label: &str| label == "s3" || label.starts_with("s3-");
    (is_within(host, "amazonaws.com") || is_within(host, "amazonaws.com.cn"))
        && host.split('.').any(is_s3)
        && !host.split('.').any(|label| label == "elb")
}

fn is_within(host: &str, domain: &str) -> bool {
    let rest = host.strip_suffix(domain);
    rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> Option<Url> {
        Url::parse(text).ok()
    }

    #[test]
    fn the_bucket_is_in_the_path_or_in_the_name() {
        #[rustfmt::skip]
        let cases = [
            ("", "eu-west-1", false, "https://s3.eu-west-1.amazonaws.com/b"),
            ("", "cn-north-1", true, "https://b.s3.cn-north-1.amazonaws.com.cn/"),
            ("http://s3.test:9000/under/", "x", false, "http://s3.test:9000/under/b"),
            ("http://s3.test:9000", "x", true, "http://b.s3.test:9000/"),
            ("http://127.0.0.1:9000", "x", true, ""),
        ];
        for (endpoint, region, is_virtual, expected) in cases {
            let found = bucket_url(url(endpoint).as_ref(), region, "b", is_virtual);
            assert_eq!(found.ok(), url(expected));
        }
    }

    #[test]
    fn a_token_goes_to_amazon_only_for_a_bucket_of_amazon() {
        let amazon = "https://sts.eu-west-1.amazonaws.com";
        let balancer = "https://s3-1.eu-west-1.elb.amazonaws.com";
        #[rustfmt::skip]
        let cases = [
            ("", "", "eu-west-1", amazon),
            ("", "", "cn-north-1", "https://sts.cn-north-1.amazonaws.com.cn"),
            ("", "https://bucket.vpce-1.s3.eu-west-1.vpce.amazonaws.com", "eu-west-1", amazon),
            ("", "https://s3.test", "eu-west-1", "https://s3.test"),
            ("", "https://s3.notamazonaws.com", "eu-west-1", "https://s3.notamazonaws.com"),
            ("", balancer, "eu-west-1", balancer),
            ("https://all.test", "https://s3.test", "eu-west-1", "https://all.test"),
            ("https://s3.amazonaws.com", "https://s3.test", "eu-west-1", "https://s3.test"),
        ];
        for (all, s3, region, expected) in cases {
            let found = sts_url([url(all).as_ref(), url(s3).as_ref()], region);
            assert_eq!(found.ok(), url(expected));
        }
    }

    #[test]
    fn a_redirect_keeps_meaning_tls_and_operator() {
        let follows = |from, to| may_follow(&url(from).unwrap(), &url(to).unwrap(), "/k");
        let from = "https://s3.test/b/k?uploads=";
        assert!(follows(from, "https://b.s3.test:9000/k?uploads"));
        for to in [
            "http://s3.test/b/k?uploads=",
            "https://others3.test/b/k?uploads=",
            "https://s3.amazonaws.com/b/k?uploads=",
            "https://s3.test/login?uploads=",
            "https://s3.test/b/k",
        ] {
            assert!(!follows(from, to), "{to}");
        }
        let moved = "https://b.s3-eu-west-1.amazonaws.com/k";
        assert!(follows("https://b.s3.amazonaws.com/k", moved));
    }
}
