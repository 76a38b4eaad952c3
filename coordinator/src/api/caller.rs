//! The identity of the current caller, for the audit log. It is carried with the task that serves the call.

use std::{
    net::IpAddr,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use tonic::Request;
use vt_coordinator_core::log::command::{Command, RecordKey};
use vt_proto::{ids::UserName, wire};
use vt_tls::{
    listen::Peer,
    role::{Identity, Role},
};

/// The name of the evidence in an audit event that identifies the caller.
pub const REQUESTED_BY: &str = "requested_by";

tokio::task_local! {
    static CALL: Arc<Call>;
}

/// The caller and subject of one API call.
pub struct Call {
    peer: Peer,
    method: &'static str,
    /// The reason that the caller gave, if one was required.
    pub reason: Option<String>,
    /// The SQL user on whose behalf a router asks.
    pub user: Option<UserName>,
    /// The request id and the record that the request is about, set once the request has been read.
    noted: Mutex<(String, String)>,
    /// The checksum of the request, once that has been read.
    pub checksum: OnceLock<u32>,
}

impl Call {
    pub fn new(peer: Peer, method: &'static str) -> Self {
        Self {
            peer,
            method,
            reason: None,
            user: None,
            noted: Mutex::default(),
            checksum: OnceLock::new(),
        }
    }

    pub fn method(&self) -> &'static str {
        self.method
    }

    pub fn address(&self) -> IpAddr {
        self.peer.address.ip().to_canonical()
    }

    /// The identity in the caller's certificate. None without TLS.
    pub fn identity(&self) -> Option<&Identity> {
        self.peer.identity.as_ref()
    }

    /// The role name in the caller's certificate, or `plaintext`.
    pub fn role(&self) -> &str {
        let identity = self.peer.identity.as_ref();
        identity.map_or("plaintext", |identity| &identity.unit)
    }

    /// Whether the caller is an operator. Without TLS there is no authentication, and every caller is one.
    pub fn is_operator(&self) -> bool {
        let identity = self.peer.identity.as_ref();
        identity.is_none_or(|it| it.role == Some(Role::Operator))
    }

    /// The name in the caller's certificate. Empty without TLS.
    pub fn name(&self) -> &str {
        let identity = self.peer.identity.as_ref();
        identity.map_or("", |identity| &identity.name)
    }

    /// Describes the caller for audit events.
    pub fn who(&self) -> String {
        let space = if self.name().is_empty() { "" } else { " " };
        let user = self.user.as_ref().map(|it| format!("user {it} through "));
        format!(
            "{}{}{space}{} from {}",
            user.unwrap_or_default(),
            self.role(),
            self.name(),
            self.address()
        )
    }

    pub fn note(&self, request_id: String, subject: String) {
        *self.noted.lock().unwrap_or_else(PoisonError::into_inner) = (request_id, subject);
    }

    /// The request id and the record that the request is about, for the audit log.
    pub fn noted(&self) -> (String, String) {
        let noted = self.noted.lock().unwrap_or_else(PoisonError::into_inner);
        noted.clone()
    }
}

/// Runs `serving` with `call` as the task's current call.
pub async fn within<T>(call: Arc<Call>, serving: impl Future<Output = T>) -> T {
    CALL.scope(call, serving).await
}

/// Whether somebody has chosen the id, and so may use it for two requests. vtctl draws its ids at random.
fn is_chosen(request_id: &str) -> bool {
    !request_id.is_empty() && !request_id.starts_with("vtctl-")
}

/// Unwraps a request, and records its id and subject for the audit log.
pub fn take<T: Subject + prost::Message>(request: Request<T>) -> T {
    let message = request.into_inner();
    // There is no current call when a test uses a service directly.
    let _ = CALL.try_with(|call| {
        call.note(message.request_id().to_owned(), message.subject());
        if is_chosen(message.request_id()) {
            let bytes = [call.method.as_bytes(), &message.encode_to_vec()].concat();
            call.checksum.get_or_init(|| crc32fast::hash(&bytes));
        }
    });
    message
}

/// The call that this task serves. None when a test uses a service directly.
pub fn current() -> Option<Arc<Call>> {
    CALL.try_with(Arc::clone).ok()
}

/// Whether the current caller lacks the operator role, and so is treated as a viewer.
pub fn is_viewer() -> bool {
    current().is_some_and(|call| !call.is_operator())
}

/// Adds the caller to the audit events of a command.
#[must_use]
pub fn signed(mut command: Command, call: Option<&Call>) -> Command {
    if let Some(call) = call
        && !command.events.is_empty()
    {
        let who = call.who();
        for event in &mut command.events {
            event.evidence.push((REQUESTED_BY.to_owned(), who.clone()));
            event.evidence.extend(
                call.reason
                    .iter()
                    .map(|it| ("reason".to_owned(), it.clone())),
            );
        }
    }
    command
}

/// The parts of a request that go into the audit log.
pub trait Subject {
    /// The request id. Empty if this kind of request has none.
    fn request_id(&self) -> &str {
        ""
    }

    /// The record that the request is about, such as `keyspace/commerce`. Empty if there is none.
    fn subject(&self) -> String {
        String::new()
    }
}

fn of(kind: &str, name: &str) -> String {
    match name {
        "" => String::new(),
        name => format!("{kind}/{name}"),
    }
}

/// Implements [`Subject`]. Each line is `message: kind, field that names the record[, request_id]`.
macro_rules! subjects {
    ($($message:ident: $kind:literal $field:ident $($request_id:ident)?;)*) => {
        $(impl Subject for wire::$message {
            $(fn request_id(&self) -> &str {
                &self.$request_id
            })?

            fn subject(&self) -> String {
                of($kind, &self.$field.to_string())
            }
        })*
    };
}

subjects! {
    CreateKeyspaceRequest: "keyspace" name request_id;
    SetTransactionModeRequest: "keyspace" keyspace request_id;
    DeleteKeyspaceRequest: "keyspace" name request_id;
    PurgeKeyspaceRequest: "keyspace" name request_id;
    ListReplicaSetsRequest: "replica-set" name;
    ChangeWayBackRequest: "replica-set" replica_set request_id;
    EndFollowingRequest: "replica-set" replica_set request_id;
    ListTabletsRequest: "tablet" alias;
    DeleteReplicaSetRequest: "replica-set" replica_set request_id;
    DeleteTabletRequest: "tablet" tablet request_id;
    ReadLostRequest: "tablet" tablet;
    ForgetLostRequest: "tablet" tablet request_id;
    ListPreparedRequest: "replica-set" replica_set;
    EndPreparedRequest: "replica-set" replica_set request_id;
    SwitchoverRequest: "replica-set" replica_set request_id;
    SetHoldRequest: "replica-set" replica_set request_id;
    ChangeCellRequest: "cell" cell request_id;
    MoveToRegionRequest: "region" region request_id;
    PreviewLossRequest: "region" region;
    RejoinRegionRequest: "region" region request_id;
    ReleaseTabletRequest: "tablet" tablet request_id;
    SetPreferredCellRequest: "replica-set" replica_set request_id;
    KillSessionRequest: "session" id;
    GetLogsRequest: "tablet" tablet;
    CheckReplicasRequest: "replica-set" replica_set;
    SetDurabilityRequest: "replica-set" replica_set request_id;
    ApplySchemaRequest: "keyspace" keyspace request_id;
    GetSchemaChangeRequest: "schema-change" id;
    GetVschemaRequest: "keyspace" keyspace;
    ApplyVschemaRequest: "keyspace" keyspace request_id;
    ListUsersRequest: "user" name;
    CreateUserRequest: "user" name request_id;
    ChangeUserRequest: "user" name request_id;
    DropUserRequest: "user" name request_id;
    AddCoordinatorRequest: "coordinator" address request_id;
    RemoveCoordinatorRequest: "coordinator" id request_id;
    ReplaceCoordinatorRequest: "coordinator" id request_id;
    SetCoordinatorAddressRequest: "coordinator" id request_id;
    TransferLeadershipRequest: "coordinator" to;
    GetBackupsRequest: "replica-set" replica_set;
    AddStoreRequest: "store" name request_id;
    RemoveStoreRequest: "store" name request_id;
    TendStoreRequest: "store" name;
    SetBackupRulesRequest: "backup-policy" replica_set request_id;
    CreateBackupRequest: "backup" target request_id;
    ChangeBackupRequest: "backup" id request_id;
    PlanRestoreRequest: "backup" backup;
    CancelRestoreRequest: "restore" id request_id;
    ListWorkflowsRequest: "workflow" name;
    ListShardsRequest: "keyspace" keyspace;
    PlanSchemaChangeRequest: "keyspace" keyspace;
    StartWorkflowRequest: "keyspace" keyspace request_id;
    ChangeWorkflowRequest: "workflow" name request_id;
    RevokeRequest: "revocation" id request_id;
    ReinstateRequest: "revocation" id request_id;
    SetOnlineDdlRequest: "keyspace" keyspace request_id;
}

impl Subject for wire::FollowServerRequest {
    fn request_id(&self) -> &str {
        &self.request_id
    }

    fn subject(&self) -> String {
        let set = self.follow.as_ref().map_or("", |it| &it.replica_set);
        of("replica-set", set)
    }
}

impl Subject for wire::ListCertificatesRequest {}
impl Subject for wire::ListCoordinatorsRequest {}
impl Subject for wire::CoordinatorStatusRequest {}
impl Subject for wire::BackupTopologyRequest {}

impl Subject for wire::GetClusterRequest {}
impl Subject for wire::ListKeyspacesRequest {}

impl Subject for wire::ApplyRoutingRulesRequest {
    fn request_id(&self) -> &str {
        &self.request_id
    }
}

impl Subject for wire::ChangeQueryRulesRequest {
    fn request_id(&self) -> &str {
        &self.request_id
    }
}

impl Subject for wire::StartRestoreRequest {
    fn request_id(&self) -> &str {
        &self.request_id
    }
}

impl Subject for wire::SetDrainedRequest {
    fn request_id(&self) -> &str {
        &self.request_id
    }

    fn subject(&self) -> String {
        of("tablet", &self.tablets.join(","))
    }
}

impl Subject for wire::WriteRecordsRequest {
    fn request_id(&self) -> &str {
        &self.request_id
    }

    fn subject(&self) -> String {
        let keys = self.changes.iter().map(|change| change.key.clone());
        of_keys(keys)
    }
}

impl Subject for wire::ReadRecordsRequest {
    fn subject(&self) -> String {
        match self.kinds.as_slice() {
            [] => of_keys(self.keys.iter().cloned().map(Some)),
            kinds => kinds.join(" "),
        }
    }
}

impl Subject for wire::WatchRecordsRequest {
    fn subject(&self) -> String {
        self.kinds.join(" ")
    }
}

/// Describes record keys as "first and N more". An invalid key is shown as `?`, and refused later.
fn of_keys(mut keys: impl ExactSizeIterator<Item = Option<wire::RecordKey>>) -> String {
    let Some(first) = keys.next() else {
        return String::new();
    };
    let first = RecordKey::from_wire(first).map_or("?".to_owned(), |key| key.to_string());
    match keys.len() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

impl Subject for wire::ListEventsRequest {
    fn subject(&self) -> String {
        self.subject.clone()
    }
}
