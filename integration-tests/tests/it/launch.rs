//! Starts members and clusters with the usual settings.

use quorate_integration_tests::cluster::{Cluster, ClusterSetup};
use quorate_integration_tests::{Binary, Server, ServerSetup};

/// Returns the server under test.
pub(crate) fn quorate() -> Binary {
    Binary::quorate().unwrap()
}

/// Prepares a single member with further arguments.
pub(crate) fn new_member(args: &[&str]) -> ServerSetup {
    ServerSetup::new(&quorate()).unwrap().with_args(args)
}

/// Starts a single member with further arguments, and waits until it serves.
pub(crate) fn start_member(args: &[&str]) -> (ServerSetup, Server) {
    let setup = new_member(args);
    let server = setup.start().unwrap();
    (setup, server)
}

/// Starts three members of the server under test.
pub(crate) fn start_cluster(args: &[&str]) -> Cluster {
    cluster_of(vec![quorate()], args)
}

/// Starts three members with these programs in turn.
pub(crate) fn cluster_of(binaries: Vec<Binary>, args: &[&str]) -> Cluster {
    Cluster::start(&ClusterSetup::three_members(binaries, args)).unwrap()
}

/// Starts three members without proxies between them, so that the port of an ended one refuses connections.
pub(crate) fn direct_cluster(binaries: Vec<Binary>, args: &[&str]) -> Cluster {
    let setup = ClusterSetup {
        is_direct: true,
        ..ClusterSetup::three_members(binaries, args)
    };
    Cluster::start(&setup).unwrap()
}

/// Adds owned arguments to every start.
pub(crate) fn with_args(setup: ServerSetup, args: &[String]) -> ServerSetup {
    setup.with_args(&args.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Returns the members of a new cluster. `args` returns more arguments for the member with a number.
pub(crate) fn members<const N: usize>(
    binary: &Binary,
    peer_scheme: &str,
    args: impl Fn(usize) -> Vec<String>,
) -> [ServerSetup; N] {
    let setups = [(); N].map(|()| ServerSetup::new(binary).unwrap());
    let urls = setups
        .each_ref()
        .map(|setup| format!("{peer_scheme}://{}", setup.peer_endpoint()));
    let cluster: Vec<String> = (0..N).map(|n| format!("m{n}={}", urls[n])).collect();
    let mut numbers = 0..;
    setups.map(|setup| {
        let number = numbers.next().unwrap();
        let place = [
            format!("--name=m{number}"),
            format!("--listen-peer-urls={}", urls[number]),
            format!("--initial-advertise-peer-urls={}", urls[number]),
            format!("--initial-cluster={}", cluster.join(",")),
        ];
        with_args(with_args(setup, &place), &args(number))
    })
}

/// Starts members together, and waits until all serve.
pub(crate) fn start_all(setups: &[ServerSetup]) -> Vec<Server> {
    let mut servers: Vec<Server> = setups.iter().map(|one| one.spawn().unwrap()).collect();
    for server in &mut servers {
        server.wait_ready().unwrap();
    }
    servers
}
