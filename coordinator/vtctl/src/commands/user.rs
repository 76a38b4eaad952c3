//! `vtctl user`.

use std::path::PathBuf;

use clap::Subcommand;
use vt_proto::{
    certificate::Certificate,
    ids::NameError,
    user::{Place, Rights},
    wire::{
        ChangeUserRequest, CreateUserRequest, DropUserRequest, Grant, ListUsersRequest,
        WriteResponse,
    },
};

use super::Written;
use crate::{
    client::{Client, request_id},
    failure::{Failure, Kind},
    global::Global,
    output,
    password::{self, Source},
    views::user::{User, details, summary},
};

const RIGHTS: &str = "\
Rights:
  read    SELECT and what else only reads
  write   INSERT, UPDATE, DELETE, CALL and what else changes rows or locks them
  ddl     CREATE, ALTER, DROP and what else changes tables
  stream  to read the binary log through a router; together with read
  admin   all of these, and procedures that prepare statements while they run, for nobody reads these beforehand;
          in * also to see and end what others run

Rights hold on every router within a second, also for open sessions. The keyspace * stands for all of them.

Examples:
  vtctl user create shop --grant read,write:commerce
  vtctl user grant report read '*'
  vtctl user password shop --password-file secret
  vtctl user certificate shop CN=shop,O=Example";

#[derive(Debug, Subcommand)]
#[command(after_help = RIGHTS)]
pub enum Command {
    /// List the users and what each may do
    List,
    /// Show one user
    Show { name: String },
    /// Make a user; the password is asked for, or read from the standard input or a file
    Create {
        name: String,
        /// What it may do, as in read,write:commerce or read:*; may be given several times
        #[arg(long, value_name = "RIGHTS:KEYSPACE", value_parser = grant)]
        grant: Vec<(Place, Rights)>,
        /// Connections to one router at a time [default: no limit of its own]
        #[arg(long, value_name = "NUMBER")]
        max_connections: Option<u32>,
        /// Statements through one router in a second [default: no limit of its own]
        #[arg(long, value_name = "NUMBER")]
        max_statements_per_second: Option<u32>,
        /// The client certificate that it must show besides the password: any, or its subject, as in CN=app,O=Shop
        #[arg(long, value_name = "any|SUBJECT")]
        certificate: Option<Certificate>,
        /// The file whose first line is the password
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// Make it although a router's users file has an administrator of this name, who then cannot log in
        #[arg(long)]
        replace_file_user: bool,
    },
    /// Give a user another password; open sessions go on
    Password {
        name: String,
        /// The file whose first line is the password
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// Give a user rights in a keyspace
    Grant {
        name: String,
        /// As in read,write
        rights: Rights,
        /// The keyspace, or * for all
        keyspace: Place,
    },
    /// Take rights in a keyspace from a user
    Revoke {
        name: String,
        /// As in read,write
        rights: Rights,
        /// The keyspace, or * for what was granted for all
        keyspace: Place,
    },
    /// Limit a user's connections and statements
    #[command(group(clap::ArgGroup::new("limits").required(true).multiple(true)))]
    Limit {
        name: String,
        /// Connections to one router at a time; 0: no limit of its own
        #[arg(long, value_name = "NUMBER", group = "limits")]
        max_connections: Option<u32>,
        /// Statements through one router in a second; 0: no limit of its own
        #[arg(long, value_name = "NUMBER", group = "limits")]
        max_statements_per_second: Option<u32>,
    },
    /// Say which client certificate a user must show besides the password
    Certificate {
        name: String,
        /// any: one that the routers' tls_client_ca signed; a subject, as in CN=app,O=Shop: that one alone; none: none
        #[arg(value_name = "any|SUBJECT|none", value_parser = certificate)]
        certificate: String,
    },
    /// Forget a user; its sessions end
    Drop { name: String },
}

fn grant(text: &str) -> Result<(Place, Rights), String> {
    let (rights, place) = text
        .rsplit_once(':')
        .ok_or("write rights and keyspace, as in read,write:commerce")?;
    let rights = rights
        .parse::<Rights>()
        .map_err(|error| error.to_string())?;
    let place = place.parse::<Place>().map_err(|error| error.to_string())?;
    Ok((place, rights))
}

/// As it travels: empty for none.
fn certificate(text: &str) -> Result<String, NameError> {
    match text {
        "none" => Ok(String::new()),
        needed => Ok(needed.parse::<Certificate>()?.to_string()),
    }
}

/// Several for the same keyspace are one.
fn messages(grants: Vec<(Place, Rights)>) -> Vec<Grant> {
    let mut all = std::collections::BTreeMap::<Place, Rights>::new();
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
                    .next("`vtctl user list` has all")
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
            let answer = client
                .call(request, |mut admin, request| async move {
                    admin.create_user(request).await
                })
                .await?;
            tell(global, &answer, &format!("user {name} is there"))
        }
        Command::Drop { name } => {
            let request = DropUserRequest {
                name: name.clone(),
                request_id: request_id(),
            };
            let answer = client
                .call(request, |mut admin, request| async move {
                    admin.drop_user(request).await
                })
                .await?;
            tell(global, &answer, &format!("user {name} is no more"))
        }
        other => change(&mut client, global, other).await,
    }
}

/// A user of the coordinators takes the place of one in a router's file: the operator would lose the way in.
async fn refuse_file_user(client: &mut Client, name: &str) -> Result<(), Failure> {
    let router = match super::top::activity(client).await {
        Ok(mut activity) => activity.file_users.remove(name),
        Err(failure) if failure.kind == Kind::Unreachable => return Err(failure),
        // Coordinators of the version before cannot ask the routers.
        Err(_) => None,
    };
    let Some(router) = router else {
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
            "has another password".to_owned()
        }
        Command::Grant {
            name,
            rights,
            keyspace,
        } => {
            request.granted = messages(vec![(keyspace.clone(), rights)]);
            request.name = name;
            format!("may {rights} in {keyspace}")
        }
        Command::Revoke {
            name,
            rights,
            keyspace,
        } => {
            request.revoked = messages(vec![(keyspace.clone(), rights)]);
            request.name = name;
            format!("may no longer {rights} in {keyspace}")
        }
        Command::Limit {
            name,
            max_connections,
            max_statements_per_second,
        } => {
            request.connections_max = max_connections;
            request.statements_per_second_max = max_statements_per_second;
            request.name = name;
            limits(max_connections, max_statements_per_second)
        }
        Command::Certificate { name, certificate } => {
            let told = match certificate.as_str() {
                "" => "needs to show no client certificate".to_owned(),
                "any" => "must show a client certificate".to_owned(),
                subject => format!("must show the client certificate of {subject}"),
            };
            request.certificate = Some(certificate);
            request.name = name;
            told
        }
        Command::List | Command::Show { .. } | Command::Create { .. } | Command::Drop { .. } => {
            unreachable!("these change no user that is there")
        }
    };
    let told = format!("user {} {told}", request.name);
    let answer = client
        .call(request, |mut admin, request| async move {
            admin.change_user(request).await
        })
        .await?;
    tell(global, &answer, &told)
}

/// What a change of limits means.
fn limits(connections: Option<u32>, statements: Option<u32>) -> String {
    let connections = connections.map(|limit| match limit {
        0 => "may have any number of connections".to_owned(),
        limit => format!("may have {limit} connections to a router"),
    });
    let statements = statements.map(|limit| match limit {
        0 => "may send any number of statements".to_owned(),
        limit => format!("may send {limit} statements in a second through a router"),
    });
    let told: Vec<String> = connections.into_iter().chain(statements).collect();
    told.join(", ")
}

fn tell(global: &Global, answer: &WriteResponse, text: &str) -> anyhow::Result<()> {
    let written = Written {
        revision: answer.revision,
    };
    output::print(global.output, &written, |_| text.to_owned())
}

async fn fetch(client: &mut Client, name: String) -> Result<Vec<User>, Failure> {
    let request = ListUsersRequest { stale: false, name };
    let answer = client
        .call(request, |mut admin, request| async move {
            admin.list_users(request).await
        })
        .await?;
    Ok(answer.users.into_iter().map(User::from).collect())
}
