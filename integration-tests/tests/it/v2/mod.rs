//! Tests of the v2 API.

mod auth;
mod cluster;
mod import;
mod limits;
mod old_members;
mod recordings;

use quorate_integration_tests::http1::{Request, Response};
use quorate_integration_tests::polling::wait_until;
use quorate_integration_tests::{Ctl, Server, ServerSetup};

use crate::launch::new_member;

/// A server with the v2 API.
struct Member {
    server: Server,
    setup: ServerSetup,
}

impl Member {
    fn start(args: &[&str]) -> Self {
        let setup = new_member(&["--enable-v2", "--bcrypt-cost=4"]).with_args(args);
        let server = setup.start().unwrap();
        Self { server, setup }
    }

    fn send(&self, request: &Request) -> Response {
        request.send(&self.setup.endpoint()).unwrap()
    }

    fn call(&self, line: &str) -> Response {
        self.send(&Request::new(line))
    }

    /// Runs `quoratectl`, and returns its output or its errors.
    fn ctl(&self, line: &str) -> Result<String, String> {
        Ctl::at(&self.setup.endpoint())
            .line(line)
            .run()
            .into_result()
    }
}
