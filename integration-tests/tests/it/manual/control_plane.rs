//! A real API server and controller manager, from the directory in `QUORATE_KUBERNETES`. They listen on loopback.

use std::{env, fs};

use quorate_integration_tests::{Server, free_port};
use serde_json::{Value, json};

use super::site::Site;

const API_SERVER: &str = "kube-apiserver --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --endpoint-reconciler-type none \
    --secure-port $API_PORT --cert-dir pki --token-auth-file tokens.csv --service-cluster-ip-range 10.96.0.0/16 \
    --service-account-issuer https://kubernetes.default.svc --service-account-key-file sa.key --service-account-signing-key-file sa.key \
    --encryption-provider-config encryption.json --etcd-servers $ETCDCTL_ENDPOINTS --etcd-prefix $ETCD_PREFIX \
    --authorization-mode RBAC";
const CONTROLLER_MANAGER: &str = "kube-controller-manager --kubeconfig $KUBECONFIG --secure-port 0 --leader-elect=false \
    --kube-api-qps 200 --flex-volume-plugin-dir plugins";

/// The two processes. They end when this is dropped.
pub(super) struct ControlPlane([Server; 2]);

impl ControlPlane {
    /// Starts them on the members of `$ETCDCTL_ENDPOINTS`, with encrypted Secrets. Puts `kubectl` on the site's `PATH`.
    pub(super) fn start(site: &mut Site, etcd_prefix: &str) -> Self {
        let programs = env::var("QUORATE_KUBERNETES").expect("QUORATE_KUBERNETES is not set");
        let path = site.sh("echo $PATH");
        site.set("PATH", &format!("{}:{programs}", path.trim()));
        let port = free_port();
        site.set("API_PORT", &port.to_string());
        site.set("ETCD_PREFIX", etcd_prefix);
        site.set("KUBECONFIG", "kubeconfig.json");
        site.set_from("HOME", "pwd");
        let write = |name, content: Value| fs::write(site.path(name), content.to_string()).unwrap();
        write("kubeconfig.json", kubeconfig(port));
        write("encryption.json", encryption());
        site.sh(
            "echo secret,admin,admin,system:masters > tokens.csv; openssl genrsa -out sa.key 2048",
        );
        let api_server = site.spawn("kube-apiserver", &API_SERVER.into(), "api.log");
        site.wait_for("ok", &"kubectl get --raw /readyz".into());
        let controllers = site.spawn(
            "kube-controller-manager",
            &CONTROLLER_MANAGER.into(),
            "controllers.log",
        );
        site.wait_for("default", &"kubectl get serviceaccount default".into());
        Self([api_server, controllers])
    }

    /// Ends both processes, and waits until a new API server is ready. That needs all objects to be readable.
    pub(super) fn restart_api_server(self, site: &mut Site) {
        drop(self);
        let _api_server = site.spawn("kube-apiserver", &API_SERVER.into(), "api.log");
        site.wait_for("ok", &"kubectl get --raw /readyz".into());
    }

    #[track_caller]
    pub(super) fn assert_running(&mut self) {
        for process in &mut self.0 {
            assert_eq!(process.poll().unwrap(), None);
        }
    }
}

fn kubeconfig(port: u16) -> Value {
    let cluster =
        json!({"server": format!("https://127.0.0.1:{port}"), "insecure-skip-tls-verify": true});
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin", "namespace": "default"}}],
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": "secret"}}],
    })
}

fn encryption() -> Value {
    let key = json!({"name": "key", "secret": "MDEyMzQ1Njc4OWFiY2RlZg=="});
    json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": [key]}}]}],
    })
}
