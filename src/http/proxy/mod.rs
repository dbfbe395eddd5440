//! The HTTP proxy: the part of Confluent's REST API v2 that Redpanda serves (`docs/http-proxy.md`).
//!
//! | route | file |
//! |---|---|
//! | `GET /brokers`, `GET /topics` | `metadata` |
//! | `POST /topics/{topic}` | `produce` |
//! | `GET /topics/{topic}/partitions/{partition}/records` | `fetch`, which writes a `page` |
//! | `/consumers/{group}`, and all below it | `consumers` |

mod call;
mod consumers;
mod cursor;
mod errors;
mod fetch;
mod media;
mod metadata;
mod page;
mod peer;
mod produce;

use hyper::Method;
use metrics::{describe_counter, describe_gauge};

use super::reply::{Failure, Reply};
pub(super) use call::Call;
use call::segment;
pub(super) use consumers::Instances;
pub(super) use peer::Peer;

/// The group and the name of a consumer instance, as the path encodes them.
type InstancePath<'a> = (&'a str, &'a str);

/// A route, with the segments of its path still encoded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Route<'a> {
    Brokers,
    Topics,
    Produce(&'a str),
    Fetch(&'a str, &'a str),
    Group(&'a str),
    Instance(InstancePath<'a>),
    Subscription(InstancePath<'a>),
    Poll(InstancePath<'a>),
    Offsets(InstancePath<'a>),
}

impl<'a> Route<'a> {
    pub fn of(path: &'a str) -> Option<Self> {
        Some(match path.strip_prefix('/')?.splitn(6, '/').collect::<Vec<_>>()[..] {
            ["brokers"] => Self::Brokers,
            ["topics"] => Self::Topics,
            ["topics", topic] => Self::Produce(topic),
            ["topics", topic, "partitions", partition, "records"] => Self::Fetch(topic, partition),
            ["consumers", group] => Self::Group(group),
            ["consumers", group, "instances", name] => Self::Instance((group, name)),
            ["consumers", group, "instances", name, "subscription"] => Self::Subscription((group, name)),
            ["consumers", group, "instances", name, "records"] => Self::Poll((group, name)),
            ["consumers", group, "instances", name, "offsets"] => Self::Offsets((group, name)),
            _ => return None,
        })
    }

    /// Returns its name in metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Brokers => "brokers",
            Self::Topics => "topics",
            Self::Produce(_) => "produce",
            Self::Fetch(..) => "fetch",
            Self::Group(_) | Self::Instance(_) => "consumer",
            Self::Subscription(_) => "subscription",
            Self::Poll(_) => "poll",
            Self::Offsets(_) => "consumer_offsets",
        }
    }

    /// Returns its methods, as the header `Allow` lists them. A poll has no HEAD, which would drop its records.
    pub fn methods(self) -> &'static str {
        match self {
            Self::Brokers | Self::Topics => "GET, HEAD",
            Self::Fetch(..) | Self::Poll(_) => "GET",
            Self::Produce(_) | Self::Group(_) => "POST",
            Self::Instance(_) => "DELETE",
            Self::Subscription(_) => "GET, POST, DELETE",
            Self::Offsets(_) => "GET, POST",
        }
    }
}

/// Answers a request whose method and login have been checked.
pub(super) async fn serve(route: Route<'_>, call: &mut Call<'_>) -> Result<Reply, Failure> {
    media::check_accept(&call.head.headers)?;
    let is_get = call.head.method == Method::GET;
    match route {
        Route::Brokers => Ok(metadata::brokers(call.api)),
        Route::Topics => metadata::topics(call).await,
        Route::Produce(topic) => produce::write(call, &segment("topic", topic)?).await,
        Route::Fetch(topic, partition) => fetch::partition(call, segment("topic", topic)?, partition).await,
        Route::Group(group) => consumers::create(call, segment("group", group)?).await,
        Route::Instance(path) => consumers::delete(call, path).await,
        Route::Subscription(path) if is_get => consumers::subscription(call, path).await,
        Route::Subscription(path) => consumers::subscribe(call, path).await,
        Route::Poll(path) => consumers::poll(call, path).await,
        Route::Offsets(path) if is_get => consumers::committed(call, path).await,
        Route::Offsets(path) => consumers::commit(call, path).await,
    }
}

/// Registers the help texts of the proxy's metrics.
pub(super) fn describe_metrics() {
    describe_gauge!("katomic_http_proxy_consumers", "Consumer instances of the HTTP proxy on this node");
    describe_counter!(
        "katomic_http_proxy_records_total",
        "Records that the HTTP proxy stored or returned, by direction"
    );
    describe_counter!(
        "katomic_http_proxy_failed_records_total",
        "Records that got an error code in a produce response of the HTTP proxy"
    );
}
