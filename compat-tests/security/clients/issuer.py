"""A token issuer on loopback, for one client: `POST /token` (client credentials) and `GET /jwks`.

    CLIENT_ID=... CLIENT_SECRET=... issuer.py RSA_KEY_FILE

It prints its URL once it listens. openssl does the signing.
"""

import base64
import json
import os
import subprocess
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs

KEY_ID = "test"
TOKEN_SECONDS = 600


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def openssl(*arguments: str, given: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=given, stdout=subprocess.PIPE, check=True).stdout


class Issuer(ThreadingHTTPServer):
    def __init__(self, key_file: str, client_id: str, secret: str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.key_file, self.client_id = key_file, client_id
        self.authorization = "Basic " + base64.b64encode(f"{client_id}:{secret}".encode()).decode()

    def keys(self) -> object:
        modulus = openssl("rsa", "-in", self.key_file, "-noout", "-modulus").decode().removeprefix("Modulus=")
        # AQAB is 65537, the exponent of every key from `openssl genrsa`.
        numbers = {"n": base64url(bytes.fromhex(modulus)), "e": "AQAB"}
        return {"keys": [{"kty": "RSA", "use": "sig", "alg": "RS256", "kid": KEY_ID} | numbers]}

    def token(self) -> str:
        now = int(time.time())
        header = {"alg": "RS256", "typ": "JWT", "kid": KEY_ID}
        claims = {"iss": self.url, "aud": "katomic", "sub": self.client_id, "iat": now, "exp": now + TOKEN_SECONDS}
        signed = ".".join(base64url(json.dumps(part).encode()) for part in (header, claims))
        return signed + "." + base64url(openssl("dgst", "-sha256", "-sign", self.key_file, given=signed.encode()))


class Handler(BaseHTTPRequestHandler):
    server: Issuer

    def do_GET(self) -> None:
        if self.path == "/jwks":
            self.answer(200, self.server.keys())
        else:
            self.answer(404, {"error": "not_found"})

    def do_POST(self) -> None:
        form = parse_qs(self.rfile.read(int(self.headers.get("Content-Length", 0))).decode())
        if self.path != "/token":
            self.answer(404, {"error": "not_found"})
        elif self.headers.get("Authorization") != self.server.authorization:
            self.answer(401, {"error": "invalid_client"})
        elif form.get("grant_type") != ["client_credentials"]:
            self.answer(400, {"error": "unsupported_grant_type"})
        else:
            self.answer(200, {"access_token": self.server.token(), "token_type": "Bearer", "expires_in": TOKEN_SECONDS})

    def answer(self, status: int, content: object) -> None:
        body = json.dumps(content).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    issuer = Issuer(sys.argv[1], os.environ["CLIENT_ID"], os.environ["CLIENT_SECRET"])
    print(issuer.url, flush=True)
    issuer.serve_forever()
