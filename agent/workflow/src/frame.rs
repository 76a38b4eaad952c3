//! What all workflows share: the loop of their process, their sessions, the schema of their state, the throttle and the
//! comparison. They read the binary log with [`vt_client::BinlogStream`].

pub mod backlog;
pub mod blockers;
pub mod compare;
pub mod dictionary;
pub mod process;
mod programs;
pub mod rounds;
pub mod session;
pub mod state;
pub mod stopwords;
pub mod throttle;
pub mod ties;
pub mod verifier;
mod vindexes;
