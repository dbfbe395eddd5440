//! Tells a store's folder from whatever is at its path while it is not mounted.
//!
//! A node that has once seen its *marker* folder there sends no request while the marker is absent. The exception is a
//! store that was emptied: it is still the same directory, by its device and inode.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;

use super::{Answer, Backend, Each, Store, join};

/// The device and inode of a store's directory.
pub(crate) type FolderId = (u64, u64);

/// What is at a store's path.
pub(super) struct Mounted {
    /// None if the directory is missing.
    pub id: Option<FolderId>,
    pub has_marker: bool,
}

/// A backend that fails while another folder is in the store's place. Clones share what they have seen.
#[derive(Clone, Debug)]
pub(crate) struct Mount {
    backend: Arc<dyn Backend>,
    marker: Arc<str>,
    /// The error for another folder.
    refusal: Arc<str>,
    /// The directory in which the marker was last seen.
    known: Arc<Mutex<Option<FolderId>>>,
}

impl Store {
    /// Returns a handle that is guarded by its folder `marker`. `known` is [`Mount::known`] of an earlier process.
    pub(crate) fn guarded(self, marker: &str, known: Option<FolderId>) -> (Self, Mount) {
        let refusal = format!(
            "{} is not the folder that this node has used as its store: mount that again. If it is lost, create the \
             folder {} to go on without it",
            self.root,
            self.url_of(marker)
        );
        let (marker, known) = (join(&self.prefix, marker).into(), Arc::new(Mutex::new(known)));
        let mount = Mount { backend: self.backend, marker, refusal: refusal.into(), known };
        (Self { backend: Arc::new(mount.clone()), ..self }, mount)
    }
}

impl Mount {
    /// Returns the directory in which the marker was last seen.
    pub fn known(&self) -> Option<FolderId> {
        *self.known.lock()
    }

    /// Fails if the path does not lead to the store.
    pub async fn check(&self) -> io::Result<()> {
        let Some(look) = self.backend.mounted(&self.marker) else { return Ok(()) };
        let known = self.known();
        let found = look.await?;
        if found.has_marker {
            *self.known.lock() = found.id;
        } else if known.is_some() && known != found.id {
            return Err(io::Error::other(self.refusal.to_string()));
        }
        Ok(())
    }

    fn request<T: Send + 'static>(
        &self,
        key: &str,
        send: impl FnOnce(&dyn Backend, &str) -> Answer<T> + Send + 'static,
    ) -> Answer<T> {
        let (mount, key) = (self.clone(), key.to_owned());
        async move {
            mount.check().await?;
            let answer = send(&*mount.backend, &key).await;
            // The folder may have been unmounted in between.
            mount.check().await.and(answer)
        }
        .boxed()
    }
}

impl Backend for Mount {
    fn put(&self, key: &str, parts: [Bytes; 2]) -> Answer<()> {
        self.request(key, |backend, key| backend.put(key, parts))
    }

    fn get(&self, key: &str, bytes_max: u64) -> Answer<Bytes> {
        self.request(key, move |backend, key| backend.get(key, bytes_max))
    }

    fn list(&self, folder: &str, each: Each) -> Answer<()> {
        self.request(folder, |backend, folder| backend.list(folder, each))
    }

    fn folders(&self, folder: &str) -> Answer<Vec<String>> {
        self.request(folder, |backend, folder| backend.folders(folder))
    }

    fn delete(&self, key: &str) -> Answer<()> {
        self.request(key, |backend, key| backend.delete(key))
    }

    fn delete_folder(&self, folder: &str) -> Answer<()> {
        self.request(folder, |backend, folder| backend.delete_folder(folder))
    }
}
