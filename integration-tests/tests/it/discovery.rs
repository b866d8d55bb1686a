//! Clusters whose members find each other through a discovery service.

use quorate_integration_tests::{Binary, ServerSetup, try_ctl};

use crate::launch::{quorate, start_all, with_args};
use crate::tls::Secured;

/// Returns a member that registers at the service.
fn member(binary: &Binary, name: &str, service: &ServerSetup, secured: &Secured) -> ServerSetup {
    let files = &secured.server;
    let args = [
        format!("--name={name}"),
        "--initial-cluster=".to_owned(),
        "--discovery-token=token".to_owned(),
        format!("--discovery-endpoints=https://{}", service.endpoint()),
        format!("--discovery-cacert={}", files.authority.display()),
        format!("--discovery-cert={}", files.own.cert.display()),
        format!("--discovery-key={}", files.own.key.display()),
    ];
    with_args(ServerSetup::new(binary).unwrap(), &args)
}

#[test]
fn members_form_a_cluster_of_the_registered_size_and_restart_without_the_service() {
    let secured = Secured::new();
    let quorate = quorate();
    let service = ServerSetup::new(&secured.quorate()).unwrap();
    let mut running_service = service.start().unwrap();
    let size = "put /_etcd/registry/token/_config/size 2";
    try_ctl(&service.endpoint(), Some(&secured.server), size).unwrap();
    let second = Binary::reference().unwrap().unwrap_or(quorate.clone());
    let setups = [("a", &quorate), ("b", &second)];
    let setups = setups.map(|(name, binary)| member(binary, name, &service, &secured));
    let mut servers = start_all(&setups);
    try_ctl(&setups[0].endpoint(), None, "put a 1").unwrap();

    let late = member(&quorate, "c", &service, &secured);
    let (_, log) = late.start_refused().unwrap();
    assert!(log.contains("cluster is full"), "{log}");

    running_service.kill().unwrap();
    servers[0].kill().unwrap();
    servers[0] = setups[0].start().unwrap();
    assert_eq!(
        try_ctl(&setups[1].endpoint(), None, "get a").unwrap(),
        "a\n1\n"
    );
}
