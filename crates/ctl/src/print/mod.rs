//! Formatting of responses, in each output format.

mod fields;
pub(crate) mod json;
mod simple;
pub(crate) mod table;

pub(crate) use json::Members;
pub(crate) use simple::event_type;
pub(crate) use table::render as render_table;

use prost::Message;
use quorate_core::quorate_mvcc::HashKv;
use quorate_proto::etcdserverpb::{
    AlarmResponse, AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse,
    AuthUserGetResponse, AuthUserListResponse, DeleteRangeResponse, DowngradeResponse,
    HashKvResponse, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse,
    LeaseTimeToLiveResponse, MemberListResponse, PutResponse, RangeResponse, ResponseHeader,
    StatusResponse, TxnResponse,
};
use quorate_proto::mvccpb::Event;
use serde::Serialize;

use crate::failure::{Failure, Outcome};
use crate::go::json::{Go, Json};
use crate::terminal::escape_name;

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Simple,
    Fields,
    Json,
    Protobuf,
    Table,
}

/// Formatter of responses for standard output.
#[derive(Debug, Clone)]
pub(crate) struct Printer {
    pub(crate) format: Format,
    /// True if byte strings and IDs are printed in hexadecimal.
    pub(crate) hex: bool,
    /// True if the simple format prints only values.
    pub(crate) value_only: bool,
}

/// Response on a watch, as it is printed.
#[derive(Debug, Clone, Default)]
pub(crate) struct WatchOutput {
    pub(crate) header: Option<ResponseHeader>,
    /// Events of the response; `None` is printed as null.
    pub(crate) events: Option<Vec<Event>>,
    pub(crate) compact_revision: i64,
    pub(crate) canceled: bool,
    pub(crate) cancel_reason: String,
}

/// Response of one endpoint.
#[derive(Debug, Clone)]
pub(crate) struct EndpointResult<T> {
    pub(crate) endpoint: String,
    pub(crate) response: T,
}

/// Health of an endpoint.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Health {
    #[serde(rename = "health")]
    pub(crate) is_healthy: bool,
    pub(crate) took: String,
    /// Error text; empty if the endpoint is healthy.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) error: String,
}

/// Summary of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Backup {
    pub(crate) hash: u32,
    pub(crate) revision: i64,
    #[serde(rename = "totalKey")]
    pub(crate) total_keys: usize,
    #[serde(rename = "totalSize")]
    pub(crate) total_bytes: u64,
    /// Storage version; empty if there is none.
    pub(crate) version: String,
}

/// Response to a change of the members.
#[derive(Debug)]
pub(crate) struct MemberChange<'a, M> {
    pub(crate) header: Option<&'a ResponseHeader>,
    pub(crate) message: &'a M,
    /// Line for the simple format.
    pub(crate) line: String,
}

type Printed = Outcome<Vec<u8>>;
/// Function that appends a formatted response to the output.
type Writer<'a> = dyn Fn(&mut Vec<u8>) + 'a;

impl Printer {
    /// Creates a printer.
    ///
    /// # Errors
    /// If the format does not exist.
    pub(crate) fn new(format: &str, hex: bool) -> Outcome<Printer> {
        let format = match format {
            "simple" => Format::Simple,
            "fields" => Format::Fields,
            "json" => Format::Json,
            "protobuf" => Format::Protobuf,
            "table" => Format::Table,
            _ => return Err(Failure::bad_feature("unsupported output format")),
        };
        Ok(Printer {
            format,
            hex,
            value_only: false,
        })
    }

    /// Returns the failure for a response that cannot be printed in the selected format.
    fn unsupported(&self) -> Failure {
        let name = match self.format {
            Format::Fields => "fields",
            Format::Json => "json",
            Format::Protobuf => "protobuf",
            Format::Table => "table",
            Format::Simple => "simple",
        };
        Failure::bad_feature(format!("{name} not supported as output format"))
    }

    /// Formats `message` in the selected format. `simple` and `fields` write the formats of those names. Fails for the
    /// table format, and for the fields format if `fields` is `None`.
    fn format_message<M: Message + Json>(
        &self,
        message: &M,
        simple: impl FnOnce(&mut Vec<u8>),
        fields: Option<&Writer<'_>>,
    ) -> Printed {
        self.format_as(&Go(message), &message.encode_to_vec(), simple, fields)
    }

    /// Works like `format_message`, but prints `value` in the JSON format and `encoded` in the Protobuf format.
    fn format_as(
        &self,
        value: &impl Serialize,
        encoded: &[u8],
        simple: impl FnOnce(&mut Vec<u8>),
        fields: Option<&Writer<'_>>,
    ) -> Printed {
        let mut out = Vec::new();
        match (self.format, fields) {
            (Format::Simple, _) => simple(&mut out),
            (Format::Fields, Some(fields)) => fields(&mut out),
            (Format::Json, _) => out = json::line(value),
            (Format::Protobuf, _) => out.extend_from_slice(encoded),
            (Format::Fields | Format::Table, _) => return Err(self.unsupported()),
        }
        Ok(out)
    }

    pub(crate) fn put(&self, answer: &PutResponse) -> Printed {
        self.format_message(
            answer,
            |out| simple::put(self, answer, out),
            Some(&|out| fields::put(self, answer, out)),
        )
    }

    pub(crate) fn range(&self, answer: &RangeResponse) -> Printed {
        self.format_message(
            answer,
            |out| simple::range(self, answer, out),
            Some(&|out| fields::range(self, answer, out)),
        )
    }

    pub(crate) fn delete(&self, answer: &DeleteRangeResponse) -> Printed {
        self.format_message(
            answer,
            |out| simple::delete(self, answer, out),
            Some(&|out| fields::delete(self, answer, out)),
        )
    }

    pub(crate) fn txn(&self, answer: &TxnResponse) -> Printed {
        self.format_message(
            answer,
            |out| simple::txn(self, answer, out),
            Some(&|out| fields::txn(self, answer, out)),
        )
    }

    pub(crate) fn watch(&self, answer: &WatchOutput) -> Printed {
        self.format_as(
            &json::watch(answer),
            &answer.to_message().encode_to_vec(),
            |out| simple::watch(self, answer, out),
            Some(&|out| fields::watch(self, answer, out)),
        )
    }

    pub(crate) fn lease_grant(&self, answer: &LeaseGrantResponse) -> Printed {
        self.format_as(
            &json::lease_grant(answer),
            &header_bytes(answer.header.as_ref()),
            |out| simple::lease_grant(answer, out),
            Some(&|out| fields::lease(self, answer.header.as_ref(), answer.id, answer.ttl, out)),
        )
    }

    pub(crate) fn lease_keep_alive(&self, answer: &LeaseKeepAliveResponse) -> Printed {
        self.format_as(
            &json::lease_keep_alive(answer),
            &header_bytes(answer.header.as_ref()),
            |out| simple::lease_keep_alive(answer, out),
            Some(&|out| fields::lease(self, answer.header.as_ref(), answer.id, answer.ttl, out)),
        )
    }

    /// Formats the TTL of a lease. If `keys` is true, the simple format also lists the attached keys.
    pub(crate) fn lease_time_to_live(
        &self,
        answer: &LeaseTimeToLiveResponse,
        keys: bool,
    ) -> Printed {
        self.format_as(
            &json::lease_time_to_live(answer),
            &header_bytes(answer.header.as_ref()),
            |out| simple::lease_time_to_live(answer, keys, out),
            Some(&|out| fields::lease_time_to_live(self, answer, out)),
        )
    }

    pub(crate) fn lease_list(&self, answer: &LeaseLeasesResponse) -> Printed {
        self.format_as(
            &json::lease_list(answer),
            &header_bytes(answer.header.as_ref()),
            |out| simple::lease_list(answer, out),
            Some(&|out| fields::lease_list(self, answer, out)),
        )
    }

    pub(crate) fn alarm(&self, answer: &AlarmResponse) -> Printed {
        self.format_message(
            answer,
            |out| simple::alarm(answer, out),
            Some(&|out| fields::alarm(self, answer, out)),
        )
    }

    /// Formats a response that has no data to show. The simple format prints `line`, the fields format prints `header`,
    /// and JSON and Protobuf print `message`.
    pub(crate) fn line<M: Message + Json>(
        &self,
        message: &M,
        header: Option<&ResponseHeader>,
        line: &[u8],
    ) -> Printed {
        let simple = |out: &mut Vec<u8>| {
            out.extend_from_slice(&escape_name(line));
            out.push(b'\n');
        };
        self.format_message(
            message,
            simple,
            Some(&|out| fields::header(self, header, out)),
        )
    }

    pub(crate) fn role_get(&self, role: &[u8], answer: &AuthRoleGetResponse) -> Printed {
        self.format_message(
            answer,
            |out| simple::role_get(role, answer, out),
            Some(&|out| fields::role_get(self, answer, out)),
        )
    }

    pub(crate) fn role_list(&self, answer: &AuthRoleListResponse) -> Printed {
        self.format_message(
            answer,
            |out| simple::names(&answer.roles, out),
            Some(&|out| fields::role_list(self, answer, out)),
        )
    }

    pub(crate) fn user_get(&self, user: &[u8], answer: &AuthUserGetResponse) -> Printed {
        self.format_message(answer, |out| simple::user_get(user, answer, out), None)
    }

    pub(crate) fn user_list(&self, answer: &AuthUserListResponse) -> Printed {
        self.format_message(answer, |out| simple::names(&answer.users, out), None)
    }

    pub(crate) fn auth_status(&self, answer: &AuthStatusResponse) -> Printed {
        self.format_message(answer, |out| simple::auth_status(answer, out), None)
    }

    /// Formats the response to a downgrade request. `what` is the subcommand: `validate`, `enable` or `cancel`.
    pub(crate) fn downgrade(&self, what: &str, answer: &DowngradeResponse) -> Printed {
        let simple = |out: &mut Vec<u8>| {
            let line = format!(
                "Downgrade {what} success, cluster version {}\n",
                answer.version
            );
            out.extend_from_slice(line.as_bytes());
        };
        self.format_message(answer, simple, None)
    }

    pub(crate) fn move_leader(
        &self,
        from: u64,
        to: u64,
        answer: &quorate_proto::etcdserverpb::MoveLeaderResponse,
    ) -> Printed {
        let simple = |out: &mut Vec<u8>| {
            let line = format!("Leadership transferred from {from:x} to {to:x}\n");
            out.extend_from_slice(line.as_bytes());
        };
        self.format_message(answer, simple, None)
    }

    /// Formats the member list. With `--hex`, the JSON format has the IDs as hexadecimal strings.
    pub(crate) fn member_list(&self, answer: &MemberListResponse) -> Printed {
        if self.format == Format::Table {
            return Ok(table::render(&table::MEMBER_HEADS, &table::members(answer)));
        }
        if self.format == Format::Json && self.hex {
            let members = json::hex_members(answer.header.as_ref(), None, &answer.members);
            return Ok(json::line(&members));
        }
        let simple = |out: &mut Vec<u8>| simple::rows(&table::members(answer), out);
        self.format_message(
            answer,
            simple,
            Some(&|out| fields::member_list(self, answer, out)),
        )
    }

    /// Formats the response to adding, removing, updating or promoting a member.
    pub(crate) fn member_change<M: Message + Json + Members>(
        &self,
        change: &MemberChange<'_, M>,
    ) -> Printed {
        if self.format == Format::Json && self.hex {
            let members = json::hex_members(
                change.header,
                change.message.added(),
                change.message.members(),
            );
            return Ok(json::line(&members));
        }
        let simple = |out: &mut Vec<u8>| out.extend_from_slice(change.line.as_bytes());
        self.format_message(change.message, simple, None)
    }

    pub(crate) fn endpoint_health(&self, answers: &[EndpointResult<Health>]) -> Printed {
        let mut out = Vec::new();
        match self.format {
            Format::Simple => simple::endpoint_health(answers, &mut out),
            Format::Fields => fields::endpoint_health(answers, &mut out),
            Format::Json => out = json::line(&json::endpoint_health(answers)),
            Format::Table => {
                return Ok(table::render(&table::HEALTH_HEADS, &table::health(answers)));
            }
            Format::Protobuf => return Err(self.unsupported()),
        }
        Ok(out)
    }

    pub(crate) fn endpoint_status(&self, answers: &[EndpointResult<StatusResponse>]) -> Printed {
        let mut out = Vec::new();
        match self.format {
            Format::Simple => simple::rows(&table::status(answers), &mut out),
            Format::Fields => fields::endpoint_status(self, answers, &mut out),
            Format::Json => out = json::line(&json::endpoint_results("Status", answers)),
            Format::Table => {
                return Ok(table::render(&table::STATUS_HEADS, &table::status(answers)));
            }
            Format::Protobuf => return Err(self.unsupported()),
        }
        Ok(out)
    }

    pub(crate) fn endpoint_hash_kv(&self, answers: &[EndpointResult<HashKvResponse>]) -> Printed {
        let mut out = Vec::new();
        match self.format {
            Format::Simple => simple::rows(&table::hash_kv(answers), &mut out),
            Format::Fields => fields::endpoint_hash_kv(self, answers, &mut out),
            Format::Json => out = json::line(&json::endpoint_results("HashKV", answers)),
            Format::Table => {
                return Ok(table::render(&table::HASH_HEADS, &table::hash_kv(answers)));
            }
            Format::Protobuf => return Err(self.unsupported()),
        }
        Ok(out)
    }

    pub(crate) fn backup_status(&self, backup: &Backup) -> Printed {
        let mut out = Vec::new();
        match self.format {
            Format::Simple => simple::rows(&[table::backup(backup)], &mut out),
            Format::Fields => fields::backup_status(backup, &mut out),
            Format::Json => out = json::line(backup),
            Format::Table => {
                return Ok(table::render(
                    &table::BACKUP_HEADS,
                    &[table::backup(backup)],
                ));
            }
            Format::Protobuf => return Err(self.unsupported()),
        }
        Ok(out)
    }

    /// Formats the hash of the key history in a backup or a database, as `hashkv` prints it.
    pub(crate) fn file_hash(&self, hash: &HashKv) -> Printed {
        let row = vec![
            hash.hash.to_string(),
            hash.hash_revision.to_string(),
            hash.compact_revision.to_string(),
        ];
        let mut out = Vec::new();
        match self.format {
            Format::Simple => simple::rows(&[row], &mut out),
            Format::Fields => {
                let text = format!(
                    "\"Hash\" : {}\n\"Hash revision\" : {}\n\"Compact revision\" : {}\n",
                    hash.hash, hash.hash_revision, hash.compact_revision
                );
                out.extend_from_slice(text.as_bytes());
            }
            Format::Json => {
                out = json::line(&json::OfflineHash {
                    hash: hash.hash,
                    hash_revision: hash.hash_revision,
                    compact_revision: hash.compact_revision,
                });
            }
            Format::Table => {
                out = table::render(&["HASH", "HASH REVISION", "COMPACT REVISION"], &[row])
            }
            Format::Protobuf => return Err(self.unsupported()),
        }
        Ok(out)
    }
}

/// Encodes a header, which is the whole Protobuf output for a lease response: etcdctl's own lease types share only the
/// header with the messages.
fn header_bytes(header: Option<&ResponseHeader>) -> Vec<u8> {
    header.map(Message::encode_to_vec).unwrap_or_default()
}
