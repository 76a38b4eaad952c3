//! Takes a backup through MySQL's documented interface: runs `CLONE LOCAL` into a folder, then reads the files. It does
//! not depend on the CLONE protocol.

use std::{
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::Path,
};

use tokio::io::AsyncReadExt;
use vt_proto::gtid::GtidSet;
use vt_store::blocking;
use vt_wire::clone::{Extent, File, Stage};

use super::{
    Abort, Outlet,
    assembly::{NO_SPACE, Piece, READ_LENGTH},
    page::Form,
};
use crate::{
    error::{Result, at},
    folder::{hand_over, tree},
    server::{Queries as _, SCAN_TIME_MAX, Server},
};

/// Runs `CLONE LOCAL` and reads its files. Returns a lower and an upper bound of the clone's GTID set.
pub async fn copy(
    server: &Server,
    folder: &Path,
    outlet: &mut Outlet,
) -> Result<(GtidSet, GtidSet)> {
    let mut connection = server.connect().await?;
    let data_dir = connection.global("datadir").await?;
    let owner = tokio::fs::metadata(&data_dir)
        .await
        .map_err(at(data_dir.as_ref()))?;
    hand_over(folder, owner.uid(), owner.gid()).map_err(at(folder))?;
    let root = folder.join("copy");
    outlet.progress.begin("copying into a folder", 0);
    connection
        .run("SET SESSION sql_mode = 'NO_BACKSLASH_ESCAPES'")
        .await?;
    let low = connection.executed().await?;
    let abort = Abort::of(server, &connection);
    let statement = format!(
        "CLONE LOCAL DATA DIRECTORY = '{}'",
        root.to_string_lossy().replace('\'', "''")
    );
    connection.query(&statement, SCAN_TIME_MAX).await?;
    abort.dismiss();
    let high = connection.executed_at_most().await?;

    outlet.progress.begin("copying files", 0);
    let listed = root.clone();
    let paths = blocking(move || {
        tree(&listed).map(|paths| {
            paths
                .into_iter()
                .filter(|path| path.is_file())
                .collect::<Vec<_>>()
        })
    });
    for (index, path) in (0..).zip(paths.await.map_err(at(&root))?) {
        let name = path.strip_prefix(&root).unwrap_or(&path);
        if !name.starts_with("#clone") {
            send_file(index, name.as_os_str().as_bytes(), &path, outlet)
                .await
                .map_err(at(&path))?;
        }
    }
    Ok((low, high))
}

async fn send_file(
    index: u32,
    name: &[u8],
    path: &Path,
    outlet: &mut Outlet,
) -> std::io::Result<()> {
    let is_space = name.ends_with(b".ibd")
        || name.ends_with(b".ibu")
        || name == b"ibdata1"
        || (name.starts_with(b"undo_") && !name.contains(&b'.'));
    let (mut source, mut offset) = (tokio::fs::File::open(path).await?, 0);
    loop {
        let mut bytes = Vec::with_capacity(READ_LENGTH as usize);
        let length = (&mut source)
            .take(READ_LENGTH)
            .read_to_end(&mut bytes)
            .await?;
        if offset == 0 {
            let form = bytes
                .first_chunk()
                .filter(|_| is_space)
                .map(Form::of_header);
            let (space_id, space_flags) = form.map_or((NO_SPACE, 0), |form| (index, form.0));
            outlet
                .send(Piece::File(
                    Stage::Files,
                    File {
                        index,
                        name: name.to_vec(),
                        space_id,
                        space_flags,
                        ..File::default()
                    },
                ))
                .await;
        }
        if length == 0 {
            return Ok(());
        }
        outlet
            .send(Piece::Data(
                Extent {
                    file: index,
                    offset,
                    length: length as u32,
                    space_size: 0,
                },
                bytes.into(),
            ))
            .await;
        offset += length as u64;
    }
}
