//! Where the password comes from. Files are read at each login, so that a new password needs no restart.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use crate::cli::relay::postgres::connection::Error;

/// The largest file that is read.
const FILE_BYTES_MAX: u64 = 16 << 20;

type Bytes = Zeroizing<Vec<u8>>;

/// See the module. It is not `Debug`.
pub(in crate::cli::relay::postgres) enum Password {
    /// A file with nothing but the password.
    File(PathBuf),
    Given(Zeroizing<String>),
    /// libpq's file, with lines of `host:port:database:user:password`.
    Table(PathBuf),
    None,
}

impl Password {
    /// Returns the password for this host, port, database and user.
    pub fn get(&self, login: [&str; 4]) -> Result<Bytes, Error> {
        let missing = |why: &str| {
            let remedy = "Give --postgres-password-file or PGPASSWORD";
            Error::Login(format!("the server asks for a password, and none is set{why}. {remedy}"))
        };
        match self {
            Self::Given(password) => Ok(password.as_bytes().to_vec().into()),
            Self::File(path) => {
                // The file may be in the middle of a change, so it is worth another try.
                let passing = |why: &str| Error::Other(format!("the password file {}: {why}", path.display()));
                let mut bytes = read(path).map_err(|error| passing(&error.to_string()))?;
                while bytes.pop_if(|it| b"\r\n".contains(it)).is_some() {}
                if bytes.is_empty() { Err(passing("it is empty")) } else { Ok(bytes) }
            }
            Self::Table(path) => {
                let ignored = |why: &str| missing(&format!(" ({}: {why})", path.display()));
                let file = path.metadata().map_err(|error| ignored(&error.to_string()))?;
                if !file.is_file() || file.mode() & 0o077 != 0 {
                    return Err(ignored("it counts only as a plain file with the mode 0600"));
                }
                let table = read(path).map_err(|error| ignored(&error.to_string()))?;
                look_up(&table, login).filter(|it| !it.is_empty()).ok_or_else(|| ignored("no line matches"))
            }
            Self::None => Err(missing("")),
        }
    }
}

/// Returns a file without the byte order mark that some editors write.
fn read(path: &Path) -> io::Result<Bytes> {
    let mut bytes = Bytes::default();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).to_vec().into())
}

/// Returns the password of the first line that matches.
pub(super) fn look_up(table: &[u8], login: [&str; 4]) -> Option<Bytes> {
    table.split(|it| *it == b'\n').filter(|line| !line.starts_with(b"#")).find_map(|mut line| {
        while let Some(shorter) = line.strip_suffix(b"\r") {
            line = shorter;
        }
        for wanted in login {
            // The colons of an IPv6 address need no backslashes.
            let plain = |it: &str| line.strip_prefix(it.as_bytes())?.strip_prefix(b":").filter(|_| !it.contains('\\'));
            let (value, rest) = field(line);
            line = plain("*").or_else(|| plain(wanted)).or(rest.filter(|_| **value == *wanted.as_bytes()))?;
        }
        Some(field(line).0)
    })
}

/// Returns a line's first field without its backslashes, and what follows its colon.
fn field(line: &[u8]) -> (Bytes, Option<&[u8]>) {
    let (mut value, mut bytes) = (Bytes::default(), line.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b':' => return (value, Some(bytes.as_slice())),
            b'\\' => value.push(*bytes.next().unwrap_or(byte)),
            _ => value.push(*byte),
        }
    }
    (value, None)
}
