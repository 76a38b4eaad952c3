//! Tests of the dispatcher, for a tablet without a router whose mysqld is not running.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use tokio::sync::watch;
use vt_proto::wire::{DefinitionCheck, Inspect, ReadLost};

use super::{inspection::Problems, *};
use crate::mysqld::rewind::TAIL_FILE;

fn dispatcher(dir: &Path) -> Arc<Dispatcher> {
    let (credentials, path) = (dir.join("credentials.toml"), dir.join("agent.toml"));
    let passwords = "admin.password = 'a'\nreplication.password = 'r'\napp.password = 'p'";
    fs::write(&credentials, passwords).unwrap();
    fs::set_permissions(&credentials, fs::Permissions::from_mode(0o600)).unwrap();
    let text = format!(
        "plaintext = true\ncoordinators = ['127.0.0.1:1']\ndata_dir = {dir:?}\nhttp_listen = '127.0.0.1:2'\n\
         credentials_file = {credentials:?}\n[tablet]\nalias = 'zone1-100'\nreplica_set = 'main'\n\
         kind = 'replica'\nhost = '127.0.0.1'\n[mysqld]\nport = 3\n"
    );
    fs::write(&path, text).unwrap();
    let config = crate::config::load(&path).unwrap();
    let problems = Problems {
        table_cache: watch::channel(None).1,
        unresolved_names: watch::channel(Vec::new()).1,
        accounts: None,
        rows: None,
    };
    let inspector = Inspector::new((&config, &path), None, None, Arc::default(), problems);
    Dispatcher::new(&config, inspector.unwrap(), None, &TaskChannels::default())
}

fn request(what: Option<What>) -> AgentRequest {
    AgentRequest {
        id: 4,
        what,
        ..AgentRequest::default()
    }
}

#[tokio::test]
async fn a_tablet_request_is_served_on_the_tablet_stream_and_refused_on_the_router_stream() {
    let dir = tempfile::tempdir().unwrap();
    let dispatcher = dispatcher(dir.path());
    fs::create_dir_all(dir.path().join("lost/3-uuid")).unwrap();
    fs::write(dir.path().join("lost/3-uuid").join(TAIL_FILE), "rows").unwrap();
    let read = request(Some(What::ReadLost(ReadLost {
        offset: 0,
        length_max: 9,
        directory: "3-uuid".to_owned(),
    })));
    for (stream, content, error) in [
        (Stream::Tablet, "rows", None),
        (Stream::Routers, "", Some(UNSUPPORTED)),
    ] {
        let answer = dispatcher.clone().answer(read.clone(), stream).await;
        let answer = answer.unwrap();
        assert_eq!((answer.id, answer.error.as_deref()), (4, error));
        assert_eq!(answer.content, content.as_bytes());
    }
}

#[tokio::test]
async fn an_agent_without_a_router_answers_every_request() {
    let dir = tempfile::tempdir().unwrap();
    let dispatcher = dispatcher(dir.path());
    let ask = |what| dispatcher.clone().answer(request(what), Stream::Routers);
    let check = What::Check(DefinitionCheck::default());
    let checked = ask(Some(check)).await.unwrap();
    assert!(checked.knows_workflows && checked.verdict.is_none());
    let inspected = ask(Some(What::Inspect(Inspect::default()))).await.unwrap();
    assert!(inspected.inspection.is_some());
    let unknown = ask(None).await.unwrap();
    assert_eq!(unknown.error.as_deref(), Some(UNSUPPORTED));
}
