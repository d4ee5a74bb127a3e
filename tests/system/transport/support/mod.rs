//! Clients and networks that put a transport under stress.

pub(crate) mod load;
pub(crate) mod raw;
pub(crate) mod relay;
