//! The Kafka APIs: decodes each request, calls its handler and encodes the response.
//!
//! The `catalog` lists every API that is served, with its versions, and [`APIS`] adds the handlers. ApiVersions and the
//! per-API metrics derive from the catalog. An API that is not listed, or a version outside its range, is refused.
//!
//! A handler has two halves. [`Api::call`] runs the synchronous half, which decodes the request and submits it to the
//! leader. It runs in the order in which a connection's requests arrive, so the leader decides them in that order. The
//! second half is a future, and `net` sends the responses in request order.
//!
//! The files form layers, which `layers.txt` lists and a test enforces. No file imports from a later layer:
//!
//! 1. The protocol: [`schema`], the `catalog` of APIs, `frame`, `reply`, `close`, and [`errors`] with `metrics` and
//!    [`spans`].
//! 2. What the subjects share: `settings`, the cluster's [`view`], `resources` and [`upstream`].
//! 3. A handler's context: [`Api`] in `connection`, and [`Call`] in [`context`].
//! 4. The authorization `rules`.
//! 5. The handlers by subject: [`cluster`], [`configs`], [`fetch`], [`groups`], [`produce`], `queues`, `security`,
//!    [`topics`] and [`transactions`]. No subject imports another.
//! 6. The `table`, which gives each API its handler and its rule.
//! 7. `dispatch` and [`forward`], which take a frame to its handler on this node or on the leader. On the way,
//!    `old_versions` rewrites a request that is older than its handler.
//!
//! Begin reading at `Api::call` in `dispatch/mod.rs`. `topics/delete_records.rs` is a short handler.
//!
//! # Add a Kafka API
//!
//! 1. Describe the request's fields in `src/api/schema/requests.rs`. Each request is checked against this schema before
//!    it is decoded, which bounds the memory that decoding can allocate. Add the API to `round_trip_of` in
//!    `src/api/tests/mod.rs`, so that a test compares the schema with the decoder.
//! 2. Write a handler in the folder of its subject in `src/api/`. It decodes the request and returns a `Reply`. It must
//!    not block: work that waits goes into `Reply::Later`.
//! 3. List it in `src/api/catalog.rs` and `src/api/table/mod.rs`, in the order of the API keys. ApiVersions and the
//!    metrics follow from those. The row needs an authorization rule from `src/api/rules/`, and a case in
//!    `compat-tests/security/matrix/`.
//! 4. Mark the row with `.writes()` if the request can add to the log. The row's role selects the error that a follower
//!    returns. With `.needs_leader()`, a follower forwards the request instead. With `.answered_by_proxy()`, it answers
//!    under `katomic.proxy`.
//! 5. If the leader must decide the request, add a variant to `Request` in `src/leader/request/mod.rs`, classify it in
//!    `src/leader/request/classes.rs`, and handle it in `src/leader/dispatch.rs`.
//! 6. Add a wire test in `compat-tests/rust/wire/`. Run it against Apache Kafka too, with
//!    `compat-tests/run.sh rust/wire --target kafka`.

mod catalog;
mod close;
pub mod cluster;
pub mod configs;
mod connection;
pub mod context;
mod dispatch;
pub mod errors;
pub mod fetch;
pub mod forward;
mod frame;
pub mod groups;
pub mod metrics;
mod old_versions;
mod pieces;
pub mod produce;
mod queues;
mod reply;
mod resources;
mod rules;
pub mod schema;
pub(crate) mod security;
mod settings;
pub mod spans;
mod table;
pub mod topics;
pub mod transactions;
pub mod upstream;
pub mod view;

pub use crate::leader::request::Caller;
pub use close::Close;
pub use connection::Api;
pub use context::{Call, FileRange, Handler, ReadPiece, TopicRef};
pub(crate) use dispatch::session::{Session, Unanswered};
pub use frame::{Called, Fault, Frame};
#[cfg(test)]
pub use reply::whole;
pub use reply::{Answer, Encoded, Malformed, Reply, encode};
pub(crate) use rules::subjects::RegistryAccess;
pub use settings::ApiSettings;
pub use table::APIS;
pub use table::row::ApiRow;

#[cfg(test)]
mod tests;
