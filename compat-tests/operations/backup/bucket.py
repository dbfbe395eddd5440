"""A mock of an S3 bucket on loopback, which can be locked and can hide which keys are missing."""

import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

from harness import HOST, Case

PREFIX = "katomic/"
DENIED = 403, b"<Error><Code>AccessDenied</Code></Error>"


class Bucket(ThreadingHTTPServer):
    """Refuses every overwrite, and listings outside the prefix. It checks no signature."""

    request_queue_size = 128

    def __init__(self, case: Case) -> None:
        (port,) = case.ports(1)
        super().__init__((HOST, port), Handler)
        self.objects: dict[str, bytes] = {}
        # The keys that cannot be deleted.
        self.held: set[str] = set()
        # The status of a write that was stored.
        self.stored_status = 200
        self.missing = 404, b"<Error><Code>NoSuchKey</Code></Error>"
        self.lock = threading.Lock()
        url, endpoint = f"s3://bucket/{PREFIX}", f"http://{HOST}:{port}"
        self.flags = ["--from", url, "--endpoint", endpoint]
        settings = f"url={url}", f"endpoint={endpoint}", "credentials.source=environment"
        self.settings = [*(f"katomic.store.{it}" for it in settings), "katomic.backup.retention.ms=1d"]
        os.environ |= {"AWS_ACCESS_KEY_ID": "katomic-test", "AWS_SECRET_ACCESS_KEY": "katomic-test-secret"}
        threading.Thread(target=self.serve_forever, daemon=True).start()
        case.callback(self.server_close)
        case.callback(self.shutdown)

    def keys(self, part: str) -> list[str]:
        with self.lock:
            return sorted(key for key in self.objects if part in key)

    def answer(self, method: str, key: str, body: bytes) -> tuple[int, bytes]:
        if method == "GET":
            return (200, self.objects[key]) if key in self.objects else self.missing
        if method == "PUT" and key not in self.objects:
            self.objects[key] = body
            return self.stored_status, b""
        if method == "DELETE" and key not in self.held:
            self.objects.pop(key, None)
            return 204, b""
        return DENIED

    def listing(self, query: dict[str, str]) -> tuple[int, bytes]:
        prefix, entries = query.get("prefix", ""), set()
        if not prefix.startswith(PREFIX):
            return DENIED
        for key in (key for key in self.objects if key.startswith(prefix)):
            name, slash, _ = key.removeprefix(prefix).partition("/")
            if slash and "delimiter" in query:
                entries.add(f"<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>")
            else:
                modified = "<LastModified>2000-01-01T00:00:00Z</LastModified>"
                entries.add(f"<Contents><Key>{key}</Key><Size>{len(self.objects[key])}</Size>{modified}</Contents>")
        return 200, f"<ListBucketResult>{''.join(sorted(entries))}</ListBucketResult>".encode()


class Handler(BaseHTTPRequestHandler):
    server: Bucket

    def respond(self) -> None:
        url, bucket = urlsplit(self.path), self.server
        key = unquote(url.path).removeprefix("/bucket").lstrip("/")
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with bucket.lock:
            status, body = bucket.answer(self.command, key, body) if key else bucket.listing(dict(parse_qsl(url.query)))
        self.send_response_only(status)
        self.send_header("ETag", '"1"')
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        self.respond()

    def do_PUT(self) -> None:
        self.respond()

    def do_DELETE(self) -> None:
        self.respond()
