//! `vtctl user`: manages the users that log in to routers. Passwords are hashed here, before they are sent.

use std::path::PathBuf;

use clap::Subcommand;
use vt_proto::{
    certificate::Certificate,
    ids::NameError,
    query_rule::{Action, QueryRule},
    user::{GrantScope, Rights},
    wire::{
        ChangeUserRequest, CreateUserRequest, DropUserRequest, Grant, ListUsersRequest,
        WriteResponse,
    },
};

use super::{Written, queries::rules};
use crate::{
    client::{AdminClient, Client, request_id},
    failure::{Failure, Kind},
    global::Global,
    keyspace_argument::{KeyspaceArgument, parsed},
    output,
    password::{self, Source},
    views::user::{User, details, summary},
};

const RIGHTS: &str = "\
Rights:
  read    SELECT and other statements that only read
  write   INSERT, UPDATE, DELETE, CALL and other statements that change or lock rows
  ddl     CREATE, ALTER, DROP and other statements that change tables
  stream  read the binary log through a router; also needs read
  admin   all of these, and procedures that use dynamic SQL, which the router cannot check in advance;
          in * also see and kill other users' sessions

Changes reach every router within a second, also for open sessions. The keyspace * means all keyspaces.
KEYSPACE.TABLE means one table or view, in every shard; all rights but admin can be granted there.

Examples:
  vtctl user create shop --grant read,write:commerce
  vtctl user grant report read '*'
  vtctl user grant ann read commerce.orders
  vtctl user password shop --password-file secret
  vtctl user certificate shop CN=shop,O=Example";

#[derive(Debug, Subcommand)]
#[command(after_help = RIGHTS)]
pub enum Command {
    /// List the users and their rights
    List,
    /// Show one user
    Show {
        /// The user name
        name: String,
    },
    /// Create a user; the password comes from a prompt, standard input or a file
    Create {
        /// The user name
        name: String,
        /// Rights to grant, as in read,write:commerce, read:commerce.orders or read:*; may be given several times
        #[arg(long, value_name = "RIGHTS:KEYSPACE", value_parser = grant)]
        grant: Vec<(GrantScope, Rights)>,
        /// The maximum number of connections per router [default: no per-user limit]
        #[arg(long, value_name = "NUMBER")]
        max_connections: Option<u32>,
        /// The maximum number of statements per second per router [default: no per-user limit]
        #[arg(long, value_name = "NUMBER")]
        max_statements_per_second: Option<u32>,
        /// Require a client certificate as well as the password: any, or a subject, as in CN=app,O=Shop
        #[arg(long, value_name = "any|SUBJECT")]
        certificate: Option<Certificate>,
        /// The file whose first line is the password
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// Create the user even if a router's users file has an administrator of this name, who then cannot log in
        #[arg(long)]
        replace_file_user: bool,
    },
    /// Change a user's password; open sessions are not affected
    Password {
        /// The user name
        name: String,
        /// The file whose first line is the password
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// Grant a user rights in a keyspace, on KEYSPACE.TABLE, or in * (all keyspaces)
    Grant {
        /// The user name
        name: String,
        /// The rights, as in read,write
        rights: Rights,
        #[command(flatten)]
        keyspace: KeyspaceArgument,
    },
    /// Revoke a user's rights in a keyspace or on KEYSPACE.TABLE, or those that were granted in *
    Revoke {
        /// The user name
        name: String,
        /// The rights, as in read,write
        rights: Rights,
        #[command(flatten)]
        keyspace: KeyspaceArgument,
    },
    /// Limit a user's connections and statements
    #[command(group(clap::ArgGroup::new("limits").required(true).multiple(true)))]
    Limit {
        /// The user name
        name: String,
        /// The maximum number of connections per router; 0: no per-user limit
        #[arg(long, value_name = "NUMBER", group = "limits")]
        max_connections: Option<u32>,
        /// The maximum number of statements per second per router; 0: no per-user limit
        #[arg(long, value_name = "NUMBER", group = "limits")]
        max_statements_per_second: Option<u32>,
        /// Delay the user's writes and transactions while a replica lags or the primary is overloaded
        #[arg(long, group = "limits", num_args = 0..=1, require_equals = true, default_missing_value = "true",
              value_name = "true|false", conflicts_with_all = ["max_connections", "max_statements_per_second"])]
        background: Option<bool>,
    },
    /// Set the client certificate that a user must present as well as the password
    Certificate {
        /// The user name
        name: String,
        /// any: any certificate signed by the routers' tls_client_ca; a subject, as in CN=app,O=Shop: only that one;
        /// none: no certificate is required
        #[arg(value_name = "any|SUBJECT|none", value_parser = certificate)]
        certificate: String,
    },
    /// Drop a user and close its sessions
    Drop {
        /// The user name
        name: String,
    },
}

fn grant(text: &str) -> Result<(GrantScope, Rights), String> {
    let (rights, place) = text
        .split_once(':')
        .ok_or("write rights and keyspace, as in read,write:commerce")?;
    let rights = rights
        .parse::<Rights>()
        .map_err(|error| error.to_string())?;
    let place = place
        .parse::<GrantScope>()
        .map_err(|error| error.to_string())?;
    Ok((place, rights))
}

/// Converts a certificate requirement to its form in the admin API, where `none` is an empty string.
fn certificate(text: &str) -> Result<String, NameError> {
    match text {
        "none" => Ok(String::new()),
        needed => Ok(needed.parse::<Certificate>()?.to_string()),
    }
}

/// Converts grants to protobuf messages, merging those for the same keyspace or table.
fn messages(grants: Vec<(GrantScope, Rights)>) -> Vec<Grant> {
    let mut all = std::collections::BTreeMap::<GrantScope, Rights>::new();
    for (place, rights) in grants {
        let held = all.entry(place).or_default();
        *held = held.with(rights);
    }
    let grants = all.iter();
    grants
        .map(|(place, rights)| (place, *rights).into())
        .collect()
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    match command {
        Command::List => {
            let users = fetch(&mut client, String::new()).await?;
            output::print(global.output, &users, |users| summary(users))
        }
        Command::Show { name } => {
            let user = fetch(&mut client, name.clone()).await?.pop();
            let user = user.ok_or_else(|| {
                Failure::new(Kind::NotFound, format!("there is no user {name}"))
                    .next("`vtctl user list` shows all users")
            })?;
            output::print(global.output, &user, details)
        }
        Command::Create {
            name,
            grant,
            max_connections,
            max_statements_per_second,
            certificate,
            password_file,
            replace_file_user,
        } => {
            if !replace_file_user {
                refuse_file_user(&mut client, &name).await?;
            }
            let hashes = password::hashes(&Source::of(password_file))?;
            let request = CreateUserRequest {
                name: name.clone(),
                native_hash: hashes.native.to_vec(),
                sha2_hash: hashes.sha2.to_vec(),
                grants: messages(grant),
                connections_max: max_connections,
                statements_per_second_max: max_statements_per_second,
                certificate: certificate
                    .as_ref()
                    .map(ToString::to_string)
                    .unwrap_or_default(),
                request_id: request_id(),
            };
            let answer = client.call(request, AdminClient::create_user).await?;
            tell(global, &answer, &format!("created user {name}"))
        }
        Command::Drop { name } => {
            let request = DropUserRequest {
                name: name.clone(),
                request_id: request_id(),
            };
            let answer = client.call(request, AdminClient::drop_user).await?;
            tell(global, &answer, &format!("dropped user {name}"))
        }
        Command::Limit {
            name,
            background: Some(is_on),
            ..
        } => set_background(global, &name, is_on).await,
        other => change(&mut client, global, other).await,
    }
}

/// Creates a user who may read the binary log of every keyspace, in place of an earlier one of that name.
pub async fn create_streamer(
    client: &mut Client,
    name: &str,
    password: &str,
) -> anyhow::Result<()> {
    let request = DropUserRequest {
        name: name.to_owned(),
        request_id: request_id(),
    };
    match client.call(request, AdminClient::drop_user).await {
        Err(failure) if failure.kind != Kind::NotFound => return Err(failure.into()),
        _ => {}
    }
    let hashes = password::hash(password.as_bytes());
    let request = CreateUserRequest {
        name: name.to_owned(),
        native_hash: hashes.native.to_vec(),
        sha2_hash: hashes.sha2.to_vec(),
        grants: messages(vec![grant("read,stream:*").map_err(anyhow::Error::msg)?]),
        request_id: request_id(),
        ..CreateUserRequest::default()
    };
    client.call(request, AdminClient::create_user).await?;
    Ok(())
}

/// Refuses a name that is in a router's users file: the new user would override that one and lock the operator out.
async fn refuse_file_user(client: &mut Client, name: &str) -> Result<(), Failure> {
    let Some(router) = super::top::activity(client).await?.file_users.remove(name) else {
        return Ok(());
    };
    let message = format!(
        "{name} is an administrator in the users file of {router}; a new user of that name would lock it out"
    );
    Err(Failure::new(Kind::Refused, message)
        .next("choose another name, or add --replace-file-user"))
}

async fn change(client: &mut Client, global: &Global, command: Command) -> anyhow::Result<()> {
    let mut request = ChangeUserRequest {
        request_id: request_id(),
        ..ChangeUserRequest::default()
    };
    let told = match command {
        Command::Password {
            name,
            password_file,
        } => {
            let hashes = password::hashes(&Source::of(password_file))?;
            request.native_hash = hashes.native.to_vec();
            request.sha2_hash = hashes.sha2.to_vec();
            request.name = name;
            "has a new password".to_owned()
        }
        Command::Grant {
            name,
            rights,
            keyspace,
        } => {
            let keyspace: GrantScope = parsed(&keyspace.name()?)?;
            request.granted = messages(vec![(keyspace.clone(), rights)]);
            request.name = name;
            format!("was granted {rights} in {keyspace}")
        }
        Command::Revoke {
            name,
            rights,
            keyspace,
        } => {
            let keyspace: GrantScope = parsed(&keyspace.name()?)?;
            request.revoked = messages(vec![(keyspace.clone(), rights)]);
            request.name = name;
            format!("no longer has {rights} in {keyspace}")
        }
        Command::Limit {
            name,
            max_connections,
            max_statements_per_second,
            ..
        } => {
            request.connections_max = max_connections;
            request.statements_per_second_max = max_statements_per_second;
            request.name = name;
            limits(max_connections, max_statements_per_second)
        }
        Command::Certificate { name, certificate } => {
            let told = match certificate.as_str() {
                "" => "needs no client certificate".to_owned(),
                "any" => "must present a client certificate".to_owned(),
                subject => format!("must present a client certificate with the subject {subject}"),
            };
            request.certificate = Some(certificate);
            request.name = name;
            told
        }
        Command::List | Command::Show { .. } | Command::Create { .. } | Command::Drop { .. } => {
            unreachable!("these commands do not change an existing user")
        }
    };
    let told = format!("user {} {told}", request.name);
    let answer = client.call(request, AdminClient::change_user).await?;
    tell(global, &answer, &told)
}

async fn set_background(global: &Global, name: &str, is_on: bool) -> anyhow::Result<()> {
    let conditions = QueryRule {
        user: Some(name.parse()?),
        ..QueryRule::new(Action::Background, 1)
    };
    rules::set(
        global,
        (conditions, &[(Action::Background, Some(is_on.into()))]),
        0,
    )
    .await
}

/// Describes a user's new limits, for the command's output.
fn limits(connections: Option<u32>, statements: Option<u32>) -> String {
    let connections = connections.map(|limit| match limit {
        0 => "may have any number of connections".to_owned(),
        limit => format!("may have {limit} connections per router"),
    });
    let statements = statements.map(|limit| match limit {
        0 => "may send any number of statements".to_owned(),
        limit => format!("may send {limit} statements per second per router"),
    });
    let told: Vec<String> = connections.into_iter().chain(statements).collect();
    told.join(", ")
}

fn tell(global: &Global, answer: &WriteResponse, text: &str) -> anyhow::Result<()> {
    for warning in &answer.warnings {
        output::note(&format!("warning: {warning}"));
    }
    let written = Written {
        revision: answer.revision,
    };
    output::print(global.output, &written, |_| text.to_owned())
}

async fn fetch(client: &mut Client, name: String) -> Result<Vec<User>, Failure> {
    let request = ListUsersRequest { stale: false, name };
    let answer = client.call(request, AdminClient::list_users).await?;
    Ok(answer.users.into_iter().map(User::from).collect())
}
