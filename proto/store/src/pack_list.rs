//! Lists the packs that a backup uses without loading its page map, which has tens of millions of runs for a large
//! server.

use std::io::BufReader;

use serde::{Deserialize, Serialize};

use crate::{
    error::{Result, unless_lost},
    map::{PackName, is_below_data_dir},
    objects::blocking,
    prefix::Manifest,
    sealed::{Opened, encode},
    store::Store,
};

/// The list of a map's packs, stored next to the map. It is redundant, so a backup is complete without it.
#[derive(Serialize, Deserialize)]
struct PackList {
    /// The BLAKE3 hash of the stored map object.
    map_hash: [u8; 32],
    packs: Vec<PackName>,
}

/// A backup's page map with only its pack and file names. The parser skips the page locations.
#[derive(Deserialize)]
struct Outline {
    packs: Vec<PackName>,
    files: Vec<FileName>,
}

#[derive(Deserialize)]
struct FileName {
    name: String,
}

fn packs_in(map: &Opened) -> Result<Vec<PackName>> {
    let text = zstd::Decoder::with_buffer(&map.head[..]).map_err(|_| map.seal.damaged())?;
    let outline: Outline =
        serde_json::from_reader(BufReader::new(text)).map_err(|_| map.seal.damaged())?;
    if outline.files.iter().all(|it| is_below_data_dir(&it.name)) {
        Ok(outline.packs)
    } else {
        Err(map.seal.damaged())
    }
}

impl Store {
    pub(crate) async fn put_pack_list(
        &self,
        manifest: &Manifest,
        map_hash: [u8; 32],
        packs: Vec<PackName>,
    ) -> Result<()> {
        let list = encode(&PackList { map_hash, packs });
        self.put_head(&manifest.pack_list_name()?, list).await
    }

    /// The packs that a backup uses. Fails if its map is missing or damaged.
    pub(crate) async fn packs_of(&self, manifest: &Manifest) -> Result<Vec<PackName>> {
        let (name, list_name) = (manifest.map_name()?, manifest.pack_list_name()?);
        let list = self.document::<PackList>(&list_name).await;
        if let Some(list) = unless_lost(list, &mut Vec::new())?
            && Box::pin(self.objects.hash(&name)).await? == list.map_hash
        {
            return Ok(list.packs);
        }
        let map = Box::pin(self.head(&name)).await?;
        blocking(move || packs_in(&map)).await
    }
}
