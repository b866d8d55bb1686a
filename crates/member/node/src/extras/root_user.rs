//! `--root-password`: turns authentication on before a member serves clients.
use std::path::Path;

use quorate_auth::{Identity, password};
use quorate_core::{Handles, Proposal, Request, Submission};
use quorate_disk::PinnedDisk;
use quorate_proto::etcdserverpb as pb;

use crate::config::{Config, Password};
use crate::data_dir::bootstrap::etcd_files::has_database;
use crate::peers::ROOT;
use crate::queue::LocalClient;

/// The user `root`, as the flags describe it.
pub struct RootUser {
    password: String,
    bcrypt_cost: u32,
    salt: [u8; password::SALT_BYTES],
    is_required: bool,
}

impl RootUser {
    /// Returns the user if the flags name a password.
    ///
    /// # Errors
    /// `--require-auth` is set without a password. Or the password cannot be read or used, and the member has no data
    /// yet or has `--require-auth`.
    pub fn of(config: &Config) -> Result<Option<Self>, String> {
        match Self::read(config) {
            // etcd ignores the password's environment variable, so an existing member must still start with a bad one.
            Err(error)
                if has_database(&PinnedDisk::default(), &config.data_dir)
                    && !config.platform.requires_auth =>
            {
                tracing::error!(error, "ignoring the root password");
                Ok(None)
            }
            user => user,
        }
    }

    /// Returns the password, if the flags name one that can be used.
    pub(crate) fn password(config: &Config) -> Option<String> {
        Self::read(config).ok()?.map(|user| user.password)
    }

    /// Reads and validates the password, and generates a salt. Returns `None` if the flags name no password.
    fn read(config: &Config) -> Result<Option<Self>, String> {
        let is_required = config.platform.requires_auth;
        let text = match &config.platform.root_password {
            None if is_required => return Err("--require-auth needs a root password".to_owned()),
            None => return Ok(None),
            Some(Password::Text(text)) => text.clone(),
            Some(Password::File(path)) => read_password("--root-password-file", path)?,
        };
        if text.is_empty() {
            return Err("--root-password-file is empty".to_owned());
        }
        if text.len() > password::PASSWORD_BYTES_MAX {
            return Err(format!(
                "the root password cannot be used: {}",
                quorate_auth::Error::PasswordTooLong
            ));
        }
        let mut salt = [0; password::SALT_BYTES];
        getrandom::fill(&mut salt).map_err(|error| format!("cannot generate a salt: {error}"))?;
        Ok(Some(Self {
            password: text,
            bcrypt_cost: config.bcrypt_cost,
            salt,
            is_required,
        }))
    }

    /// Creates the user and the role `root`, and enables authentication. Does nothing if that is enabled already, or if
    /// the cluster has data and `--require-auth` is not set. Returns false if it must be retried before clients are
    /// served.
    pub(crate) async fn set_up(&self, handles: &Handles, client: &LocalClient) -> bool {
        if handles.auth.is_enabled() {
            return true;
        }
        // etcd ignores the password's environment variable, so it may be set on an existing cluster whose clients do
        // not log in. Enabling authentication would lock them out.
        if !self.is_required && handles.live.reader().current_revision() > 1 {
            tracing::error!(
                "a root password is set, but authentication is disabled and every client has full access; set --require-auth to enable it"
            );
            return true;
        }
        tracing::warn!("enabling authentication because a root password is set");
        let mut add = pb::AuthUserAddRequest {
            name: ROOT.to_owned(),
            password: self.password.clone(),
            options: Some(Default::default()),
            ..Default::default()
        };
        if password::prepare_user_add(&mut add, self.bcrypt_cost, self.salt).is_err() {
            return false;
        }
        let user = ROOT.to_owned();
        let role = ROOT.to_owned();
        // Nobody may know the password of an existing user, and nobody could log in to change it.
        let replacement = (self.is_required && handles.auth.has_user(ROOT))
            .then(|| Request::AuthUserDelete(pb::AuthUserDeleteRequest { name: user.clone() }));
        let steps = [
            Request::AuthUserAdd(add),
            Request::AuthRoleAdd(pb::AuthRoleAddRequest { name: role.clone() }),
            Request::AuthUserGrantRole(pb::AuthUserGrantRoleRequest { user, role }),
            Request::AuthEnable(pb::AuthEnableRequest {}),
        ];
        // Other members may make the same requests meanwhile, so failures are ignored and only the final state counts.
        for request in replacement.into_iter().chain(steps) {
            let propose = |token| {
                Submission::Propose(Proposal {
                    token,
                    request,
                    raw: None,
                    identity: Identity::default(),
                    added_bytes: 0,
                })
            };
            client.request(propose).await;
        }
        handles.auth.is_enabled()
    }
}

/// Returns the text of a file, without a byte order mark and the line ends after it.
pub(crate) fn read_password(flag: &str, path: &Path) -> Result<String, String> {
    let text = quorate_config::read_text_file(path)
        .map_err(|error| format!("{flag} {}: {error}", path.display()))?;
    let password = text.trim_end_matches(['\r', '\n']);
    if password.trim() != password || password.contains(['\r', '\n']) {
        tracing::warn!(
            path = %path.display(),
            "{flag} has several lines, or leading or trailing whitespace; these count as part of the password"
        );
    }
    Ok(password.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_file_from_powershell_has_the_same_password() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let utf16 = "\u{feff}sécret\r\n".encode_utf16();
        let bytes = Vec::from_iter(utf16.flat_map(u16::to_le_bytes));
        std::io::Write::write_all(&mut &file, &bytes).unwrap();
        assert_eq!(read_password("--flag", file.path()).unwrap(), "sécret");
    }
}
