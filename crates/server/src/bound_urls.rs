//! URLs of an embedded member, with the ports that its listeners have got.
use std::net::{Ipv4Addr, SocketAddr};

use quorate_frontend::Traffic;
use quorate_net::Listener;

use crate::config::{Config, Url};
use crate::listen::Listeners;

/// Default of the URLs that an embedded member listens on and advertises.
pub(crate) const ANY_PORT_URL: &str = "http://127.0.0.1:0";

/// Default of `--initial-cluster`, which does not follow the advertised URLs.
const UNSET_INITIAL_CLUSTER: &str = "default=http://localhost:2380";

/// Returns true if the system chooses the port of this URL.
pub(crate) fn has_port_0(url: &Url) -> bool {
    !url.is_unix() && url.port() == 0
}

/// Returns the URLs of the listeners for gRPC.
pub(crate) fn client_urls(listeners: &Listeners) -> Vec<String> {
    let for_grpc = listeners
        .clients
        .iter()
        .filter(|(_, traffic)| *traffic != Traffic::Http);
    for_grpc.map(|(listener, _)| url_of(listener)).collect()
}

/// Replaces port 0 in the advertised URLs, and in this member's URLs in `--initial-cluster`, with the ports that the
/// listeners have got. If `--initial-cluster` is unset, it becomes this member alone, at those URLs.
pub(crate) fn advertise(listeners: &Listeners, config: &mut Config) {
    let peer_urls: Vec<_> = listeners.peers.iter().map(url_of).collect();
    let replace = |urls: &[Url], bound: &[String]| {
        let texts = urls.iter().flat_map(|url| with_ports(url, bound));
        texts.filter_map(|text| Url::parse(&text).ok()).collect()
    };
    config.advertise_client_urls = replace(&config.advertise_client_urls, &client_urls(listeners));
    config.initial_advertise_peer_urls = replace(&config.initial_advertise_peer_urls, &peer_urls);
    // Each item of the initial cluster has the form `NAME=URL`.
    let own_prefix = format!("{}=", config.name);
    if config.initial_cluster == UNSET_INITIAL_CLUSTER {
        let urls = config.initial_advertise_peer_urls.iter();
        config.initial_cluster =
            Vec::from_iter(urls.map(|url| format!("{own_prefix}{url}"))).join(",");
    }
    let mut items = Vec::new();
    for item in config.initial_cluster.split(',') {
        if let Some(own_url) = item.strip_prefix(&own_prefix)
            && let Ok(own_url) = Url::parse(own_url)
        {
            for url in with_ports(&own_url, &peer_urls) {
                items.push(format!("{own_prefix}{url}"));
            }
        } else {
            items.push(item.to_owned());
        }
    }
    config.initial_cluster = items.join(",");
}

/// Returns the URLs that replace the advertised `url`, given the URLs of the listeners in `bound`. The default URL
/// becomes all of them. Any other URL with port 0 gets the port of the first TCP listener.
fn with_ports(url: &Url, bound: &[String]) -> Vec<String> {
    if url.as_str() == ANY_PORT_URL {
        return bound.to_vec();
    }
    let first_tcp_url = bound
        .iter()
        .filter_map(|text| Url::parse(text).ok())
        .find(|url| !url.is_unix());
    if has_port_0(url)
        && let Some(listening) = first_tcp_url
        && let Some((without_port, _)) = url.as_str().rsplit_once(':')
    {
        return vec![format!("{without_port}:{}", listening.port())];
    }
    vec![url.as_str().to_owned()]
}

/// Returns the URL of a listener. One that listens on all addresses has that of the loopback interface.
fn url_of(listener: &Listener) -> String {
    let address = listener.address();
    let secure = if listener.accepts_tls() { "s" } else { "" };
    match address.parse::<SocketAddr>() {
        Ok(wildcard) if wildcard.ip().is_unspecified() => {
            format!("http{secure}://{}:{}", Ipv4Addr::LOCALHOST, wildcard.port())
        }
        Ok(socket_address) => format!("http{secure}://{socket_address}"),
        Err(_) => format!("unix{secure}://{address}"),
    }
}
