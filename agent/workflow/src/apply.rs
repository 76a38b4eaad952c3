//! The two ways for a workflow to keep its copy current: replay row `events`, or copy rows again by their `keys`.

pub mod events;
pub mod keys;
