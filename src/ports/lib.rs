//! What bots and operators connect to.
//!
//! | module | purpose |
//! |---|---|
//! | `proxy` | the gateway and the REST API for unchanged bots |
//! | `relay` | channels between owners and entry nodes; the timers of claims |
//! | `rest_limit` | one REST rate limit for all nodes |
//! | `paths` | which network paths are broken, and detours around them |
//! | `consumer` | the WebSocket API, with workers in other languages |
//! | `groups` | which consumer gets an event |
//! | `http` | probes, metrics, API and dashboard |
//! | `api` | the data types of the API |
//! | `timeline` | what has happened in the cluster |
//! | `listener` | the connections of a port |

#[doc(hidden)]
pub mod api;
#[doc(hidden)]
pub mod consumer;
pub(crate) mod groups;
#[doc(hidden)]
pub mod http;
#[doc(hidden)]
pub mod listener;
#[doc(hidden)]
pub mod paths;
#[doc(hidden)]
pub mod proxy;
#[doc(hidden)]
pub mod relay;
#[doc(hidden)]
pub mod rest_limit;
#[doc(hidden)]
pub mod timeline;
