"""Certificates from openssl."""

from pathlib import Path

from .processes import run

HOSTS = "subjectAltName=DNS:localhost,IP:127.0.0.1"
RSA, EC = "rsa:2048", "ec -pkeyopt ec_paramgen_curve:P-256"


def issue(folder: Path, name: str, subject: str, *extensions: str, key: str = EC) -> None:
    """Writes NAME.pem, NAME.key and NAME-with-key.pem. The first call also writes their authority, ca.pem."""
    new = "openssl req -x509 -nodes -newkey {0} -keyout {1}.key -out {1}.pem -subj"
    if not (folder / "ca.pem").exists():
        # Python 3.13 and later refuse an authority without keyUsage.
        run(*new.format(RSA, "ca").split(), "/CN=ca", "-addext", "keyUsage=critical,keyCertSign,cRLSign", cwd=folder)
    added = [word for it in ["basicConstraints=CA:FALSE", *(extensions or [HOSTS])] for word in ("-addext", it)]
    run(*new.format(key, name).split(), subject, "-CA", "ca.pem", "-CAkey", "ca.key", *added, cwd=folder)
    both = "".join((folder / f"{name}.{end}").read_text() for end in ("pem", "key"))
    (folder / f"{name}-with-key.pem").write_text(both)
