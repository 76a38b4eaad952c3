//! Requests that access a store: add it, change its key, check it, and delete unused objects.

use std::{path::Path, time::Duration};

use anyhow::ensure;
use tonic::Status;
use vt_coordinator_core::log::refusal::Refusal;
use vt_proto::{
    backups,
    convert::{parse, parse_unless_empty},
    wire,
};
use vt_store::{Key, Store, check_url};

use super::{Backups, Written, of_store, valid};
use crate::{
    api::error,
    stores::{apart, config},
};

const ADD_LIMIT: Duration = Duration::from_secs(60);
const TEND_LIMIT: Duration = Duration::from_secs(86_400);

impl Backups {
    pub(super) async fn add(&self, request: wire::AddStoreRequest) -> Result<Written, Status> {
        check_url(&request.url).map_err(|error| Status::invalid_argument(error.to_string()))?;
        if let Some(path) = request
            .credentials_file
            .iter()
            .chain(&request.key_file)
            .find(|it| !it.starts_with('/'))
        {
            return Err(Status::invalid_argument(format!(
                "'{path}' is not an absolute path"
            )));
        }
        let mut record = backups::Store {
            name: valid(parse("name", &request.name))?,
            url: request.url,
            credentials_file: request.credentials_file,
            key_file: request.key_file,
            key_id: None,
        };
        let asked = record.clone();
        // The request is checked against the records before the store is touched.
        let known = self.node.read(true, move |core, status| {
            let leader = core.leader_view(status.now);
            leader.add_store(&asked)?;
            let old = leader.store(Some(&asked.name)).ok().cloned();
            Ok::<_, Refusal>((leader.state.cluster_id.clone(), old))
        });
        let known = known.await.map_err(error::of_read)?;
        let (cluster_id, old) = known.map_err(|refusal| error::of_refusal(&refusal))?;
        let preparing = prepare(
            record.clone(),
            old.clone(),
            request.key_confirmation,
            cluster_id,
        );
        let store = apart(ADD_LIMIT, Box::pin(preparing))
            .await
            .map_err(of_store)?;
        record.key_id = store.key_id().map(str::to_owned);
        let written = self
            .write(request.request_id, move |leader| leader.add_store(&record))
            .await?;
        if let Some(id) = old
            .and_then(|it| it.key_id)
            .filter(|id| store.key_id() != Some(id))
        {
            let removed = apart(
                ADD_LIMIT,
                Box::pin(async move { Ok(store.remove_key(&id).await?) }),
            )
            .await;
            removed.map_err(|error| {
                Status::internal(format!(
                    "the new key is in use, but the old one still opens the store: {error}"
                ))
            })?;
        }
        Ok(written)
    }

    pub(super) async fn tend(
        &self,
        request: wire::TendStoreRequest,
    ) -> Result<wire::TendStoreResponse, Status> {
        let name = valid(parse_unless_empty("name", &request.name))?;
        let known = self.read(move |leader| {
            let store = leader.store(name.as_ref())?;
            let policies = leader
                .state
                .backup_policies
                .values()
                .filter(|it| it.value.store == store.name);
            Ok((
                config(store),
                policies.map(|it| it.value.set.clone()).collect::<Vec<_>>(),
            ))
        });
        let ((config, sets), stores) = (known.await?, self.stores.clone());
        let work = apart(
            TEND_LIMIT,
            Box::pin(async move {
                Store::open(&config, None).await?;
                let mut sum = wire::TendStoreResponse::default();
                for set in &sets {
                    if request.collect {
                        stores.collect(set, request.dry_run, &mut sum).await?
                    } else {
                        stores.check(set, request.read_all, &mut sum).await?
                    }
                }
                Ok(sum)
            }),
        );
        // Garbage collection continues if the caller disconnects, because backups wait until it has ended.
        let outcome = if request.collect {
            tokio::spawn(work)
                .await
                .unwrap_or_else(|error| Err(error.into()))
        } else {
            work.await
        };
        outcome.map_err(of_store)
    }
}

async fn prepare(
    new: backups::Store,
    old: Option<backups::Store>,
    confirmation: String,
    cluster_id: String,
) -> anyhow::Result<Store> {
    if let Some(path) = &new.key_file {
        let key = Key::read(Path::new(path))?;
        ensure!(
            key.confirmation() == confirmation,
            "--confirm is not the last 8 digits of the key in {path}: compare your copy with that file"
        );
        if let Some(old) = old.as_ref().filter(|old| old.key_id != Some(key.id())) {
            let before = backups::Store {
                key_file: old.key_file.clone(),
                ..new.clone()
            };
            Store::open(&config(&before), Some(&cluster_id))
                .await?
                .add_key(&key)
                .await?;
        }
    }
    // A known store is never created again: if it is missing, its volume is probably not mounted.
    Ok(match old {
        Some(_) => Store::open(&config(&new), Some(&cluster_id)).await?,
        None => Store::create(&config(&new), &cluster_id).await?,
    })
}
