//! A segment file whose holes read as the bytes in the linked log files.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use super::references::{References, Source};
use crate::disk::File;

#[derive(Debug)]
pub(super) struct WithHoles {
    pub own: Arc<dyn File>,
    pub references: Arc<References>,
}

/// Reads a part of a hole. Bytes that the linked file has lost read as zeros. The batch then fails its CRC check, and
/// is reported and repaired like any other damage.
fn read_linked(source: &Source, buf: &mut [u8], position: u64) -> io::Result<()> {
    let read = match source.open() {
        Ok(file) => file.read_at(buf, position)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
        Err(error) => return Err(error),
    };
    buf[read..].fill(0);
    Ok(())
}

impl File for WithHoles {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buf.len() {
            let at = position + done as u64;
            let stretch = self.references.stretch(at, (buf.len() - done) as u64);
            let part = &mut buf[done..done + stretch.len as usize];
            let read = match stretch.linked {
                Some((source, at)) => read_linked(&source, part, at).map(|()| part.len())?,
                None => self.own.read_at(part, at)?,
            };
            done += read;
            if read < part.len() {
                break;
            }
        }
        Ok(done)
    }

    /// Writes to the segment file. If that fills holes, syncs it and removes their references.
    fn write_all_at(&self, slices: &[&[u8]], position: u64) -> io::Result<()> {
        self.own.write_all_at(slices, position)?;
        let len = slices.iter().map(|slice| slice.len() as u64).sum();
        let first = self.references.stretch(position, len);
        if first.linked.is_some() || first.len < len {
            // The error loses its kind: callers retry StorageFull, and a failed sync must never be retried.
            self.own.sync_data().map_err(|error| io::Error::other(format!("cannot sync: {error}")))?;
            self.references.remove(&(position..position + len));
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.own.sync_data()
    }

    fn write_back(&self) -> io::Result<()> {
        self.own.write_back()
    }

    fn begin_write_back(&self, position: u64, len: u64) {
        self.own.begin_write_back(position, len);
    }

    fn send(&self, socket: BorrowedFd<'_>, position: u64, len: usize) -> io::Result<usize> {
        let stretch = self.references.stretch(position, len as u64);
        match stretch.linked {
            Some((source, at)) => source.open()?.send(socket, at, stretch.len as usize),
            None => self.own.send(socket, position, stretch.len as usize),
        }
    }

    fn fetch_ahead(&self, mut position: u64, len: u64) {
        let end = position + len;
        while position < end {
            let stretch = self.references.stretch(position, end - position);
            match stretch.linked {
                Some((source, at)) => drop(source.open().map(|file| file.fetch_ahead(at, stretch.len))),
                None => self.own.fetch_ahead(position, stretch.len),
            }
            position += stretch.len;
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.own.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.own.len()
    }
}
