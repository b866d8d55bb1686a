//! The token of the user `root`, which the clients of one member share.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use http::uri::PathAndQuery;
use quorate_proto::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use tonic::client::Grpc;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::transport::Channel;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

/// Time for which a token is used. A member forgets tokens when it restarts, and its clients then fail no longer than this.
const TOKEN_TIME: Duration = Duration::from_secs(1);
/// End of the error of a cluster without authentication. A learner refuses a login with the same code.
const NOT_ENABLED: &str = "authentication is not enabled";

/// A password, and the last token for it.
#[derive(Debug)]
pub(crate) struct Login {
    password: String,
    token: Mutex<Option<(Instant, AsciiMetadataValue)>>,
}

impl Login {
    pub(crate) fn new(password: &str) -> Login {
        Login {
            password: password.to_owned(),
            token: Mutex::default(),
        }
    }

    /// Adds a token to the metadata of a call, unless the cluster has no authentication.
    pub(crate) async fn add_token(
        &self,
        grpc: Grpc<Channel>,
        metadata: &mut MetadataMap,
    ) -> Result<(), Status> {
        let recent = self.token().clone();
        let token = match recent.filter(|(since, _)| since.elapsed() < TOKEN_TIME) {
            Some((_, token)) => token,
            None => match self.authenticate(grpc).await {
                Err(status) if status.message().ends_with(NOT_ENABLED) => return Ok(()),
                token => token?,
            },
        };
        metadata.insert("token", token);
        Ok(())
    }

    async fn authenticate(&self, mut grpc: Grpc<Channel>) -> Result<AsciiMetadataValue, Status> {
        let request = Request::new(AuthenticateRequest {
            name: "root".to_owned(),
            password: self.password.clone(),
        });
        let path = PathAndQuery::from_static("/etcdserverpb.Auth/Authenticate");
        let codec = ProstCodec::<_, AuthenticateResponse>::default();
        let ready = grpc.ready().await;
        ready.map_err(|e| Status::unavailable(e.to_string()))?;
        let token = grpc.unary(request, path, codec).await?.into_inner().token;
        let token: AsciiMetadataValue = token.parse().map_err(|_| Status::internal("no token"))?;
        *self.token() = Some((Instant::now(), token.clone()));
        Ok(token)
    }

    fn token(&self) -> MutexGuard<'_, Option<(Instant, AsciiMetadataValue)>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
