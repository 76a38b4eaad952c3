//! Lets a move's destination apply row events that are longer than its `max_allowed_packet`, as a replica could.
//!
//! A session gets that limit when it connects, and cannot change it. So the server's limit is raised for one login.

use vt_backup::Server;

use crate::error::Result;
use crate::frame::session::Session;

/// The temporary `max_allowed_packet`: just below MySQL's maximum, so that it is recognisable after a crash.
pub const RAISED_LIMIT: u64 = (1 << 30) - 1024;

/// Returns the server's `max_allowed_packet`, and takes a lock so that no other move changes it during this session.
pub async fn usual_limit(session: &mut Session) -> Result<u64> {
    session.claim("vitrail$max_allowed_packet").await?;
    session.number("SELECT @@GLOBAL.max_allowed_packet").await
}

/// Opens a session with a raised `max_allowed_packet`. `noted` is the normal value, in case a crash left it raised.
pub async fn open_session(server: &Server, settings: &str, noted: u64) -> Result<Session> {
    let mut helper = Session::with_settings(server, settings).await?;
    let usual = match usual_limit(&mut helper).await? {
        RAISED_LIMIT => noted,
        usual => usual,
    };
    let set = |limit| format!("SET GLOBAL max_allowed_packet = {limit}");
    helper.run(&set(RAISED_LIMIT)).await?;
    let session = Session::with_settings(server, settings).await;
    helper.run(&set(usual)).await?;
    session
}
