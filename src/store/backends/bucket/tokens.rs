//! Tells a token server that is away from one that refuses the identity, for every source of credentials.
//!
//! GKE's metadata server takes no connections in a pod's first seconds, and Azure's answers 404 or 410 during an
//! update. From the store those would be final. From a token server they are `ResourceBusy`, so callers try again.

use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use object_store::CredentialProvider;
use object_store::client::{HttpError, HttpErrorKind};

use super::errors::{self, NoToken};
use super::http;

type Provider<C> = Arc<dyn CredentialProvider<Credential = C>>;

/// The server that grants a client's credentials. Fixed keys count as one that never fails.
#[derive(Clone, Debug)]
pub(super) struct TokenServer {
    name: &'static str,
    /// Whether the newest request for a token has failed, or has had no answer.
    lacks_token: Arc<AtomicBool>,
}

impl TokenServer {
    /// Errors call the server `name`.
    pub fn new(name: &'static str) -> Self {
        Self { name, lacks_token: Arc::default() }
    }

    /// Returns a provider whose errors are a [`NoToken`].
    pub fn watch<C: Send + Sync + 'static>(&self, provider: Provider<C>) -> Provider<C> {
        Arc::new(Watched { server: self.clone(), provider })
    }

    /// Names this server in the error of a request that timed out while it waited for its token.
    pub fn explain_timeout(&self, error: io::Error) -> io::Error {
        if error.kind() == ErrorKind::TimedOut && self.lacks_token.load(Ordering::Relaxed) {
            return io::Error::new(ErrorKind::ResourceBusy, self.line(&error));
        }
        error
    }

    fn explain(&self, error: &object_store::Error) -> NoToken {
        let explained = errors::explain(error);
        let line = self.line(&explained);
        let is_away = match errors::cause::<HttpError>(error).map(HttpError::kind) {
            Some(HttpErrorKind::InvalidRequest | HttpErrorKind::Decode) => false,
            // The error of rustls is inside an `io::Error`, which does not give it as its source.
            Some(_) => !line.contains("invalid peer certificate"),
            None => matches!(errors::status(error), Some(404 | 410)),
        };
        NoToken { kind: if is_away { ErrorKind::ResourceBusy } else { explained.kind() }, line }
    }

    fn line(&self, error: &io::Error) -> String {
        format!("{} gave no token: {error}", self.name)
    }
}

struct Watched<C> {
    server: TokenServer,
    provider: Provider<C>,
}

impl<C: Send + Sync> CredentialProvider for Watched<C> {
    type Credential = C;

    // The signature that the macro `async_trait` gives the trait.
    fn get_credential<'own, 'call>(&'own self) -> BoxFuture<'call, object_store::Result<Arc<C>>>
    where
        'own: 'call,
        Self: 'call,
    {
        Box::pin(async move {
            self.server.lacks_token.store(true, Ordering::Relaxed);
            let answer = self.provider.get_credential().await;
            self.server.lacks_token.store(answer.is_err(), Ordering::Relaxed);
            answer.map_err(|error| http::failure(self.server.explain(&error)))
        })
    }
}

impl<C> fmt::Debug for Watched<C> {
    /// Leaves out the credentials.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Watched").finish_non_exhaustive()
    }
}
