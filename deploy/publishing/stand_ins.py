"""One server on loopback that stands in for npm, PyPI and crates.io, as far as their clients need it."""

import base64
import email
import hashlib
import json
import struct
import threading
import time
from email.utils import formatdate
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote, urlsplit

USER = "maintainer"
# After its burst, crates.io takes one new crate in ten minutes.
CRATES_PAUSE_SECONDS = 2

Answer = tuple[int, bytes]
NOT_FOUND = (404, b"{}")


def as_json(value: object, status: int = 200) -> Answer:
    return status, json.dumps(value).encode()


class StandIns(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        # Each upload as "STATUS REGISTRY NAME", in order.
        self.uploads: list[str] = []
        # The statuses with which the next uploads of a "REGISTRY NAME" are refused.
        self.refusals: dict[str, list[int]] = {}
        # The hosts that a client has asked for, with this server as its proxy.
        self.other_hosts: list[str] = []
        self.is_down = False
        self.organisations = {"apolo-gateway": [USER]}
        self.npm_versions: dict[str, dict[str, Any]] = {}
        self.npm_files: dict[str, bytes] = {}
        self.wheels: dict[str, list[dict[str, Any]]] = {}
        self.crates: dict[str, list[dict[str, Any]]] = {}
        self.crate_files: dict[str, bytes] = {}
        self.crates_burst = 5
        self.next_crate_at: float | None = None
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def read(self, path: str) -> Answer:
        if self.is_down:
            return 503, b""
        match path.strip("/").split("/"):
            case ["npm", "-", "whoami"]:
                return as_json({"username": USER})
            case ["npm", "-", "org", name, "user"] if name in self.organisations:
                return as_json(dict.fromkeys(self.organisations[name], "owner"))
            case ["npm", "files", digest]:
                return 200, self.npm_files[digest]
            case ["npm", *parts] if (name := "/".join(parts)) in self.npm_versions:
                versions = self.npm_versions[name]
                return as_json({"name": name, "versions": versions, "dist-tags": {"latest": max(versions)}})
            case ["pypi", "simple", name] if name in self.wheels:
                return as_json({"files": self.wheels[name], "versions": [it["version"] for it in self.wheels[name]]})
            case ["crates", "index", "config.json"]:
                return as_json({"dl": f"{self.url}/crates/files/{{sha256-checksum}}", "api": f"{self.url}/crates"})
            case ["crates", "index", first, second, name] if name in self.crates and first + second == name[:4]:
                return 200, "\n".join(map(json.dumps, self.crates[name])).encode()
            case ["crates", "files", digest]:
                return 200, self.crate_files[digest]
        return NOT_FOUND

    def write(self, path: str, content_type: str, body: bytes) -> Answer:
        if path == "/pypi/legacy/":
            form = email.message_from_bytes(f"Content-Type: {content_type}\r\n\r\n".encode() + body)
            fields = {it.get_param("name", header="Content-Disposition"): it for it in form.walk()}
            name = str(fields["name"].get_payload())
            label, store = f"pypi {name}", partial(self.store_wheel, name, fields)
        elif path == "/crates/api/v1/crates/new":
            (length,) = struct.unpack_from("<I", body)
            crate = json.loads(body[4 : 4 + length])
            label, store = f"crates {crate['name']}", partial(self.store_crate, crate, body[8 + length :])
        else:
            package = json.loads(body)
            label, store = f"npm {package['name']}", partial(self.store_npm_package, package)
        answer = refusal(self.refusals[label].pop(0)) if self.refusals.get(label) else store()
        self.uploads.append(f"{answer[0]} {label}")
        return answer

    def store_npm_package(self, package: dict[str, Any]) -> Answer:
        ((version, manifest),) = package["versions"].items()
        (attachment,) = package["_attachments"].values()
        if package["access"] != "public":
            return as_json({"error": "You must sign up for private packages"}, 402)
        if version in self.npm_versions.setdefault(package["name"], {}):
            return as_json({"error": "You cannot publish over the previously published versions"}, 403)
        digest = manifest["dist"]["shasum"]
        manifest["dist"]["tarball"] = f"{self.url}/npm/files/{digest}"
        self.npm_files[digest] = base64.b64decode(attachment["data"])
        self.npm_versions[package["name"]][version] = manifest
        return as_json({})

    def store_wheel(self, name: str, fields: dict[Any, Any]) -> Answer:
        file_name = fields["content"].get_filename()
        if any(it["filename"] == file_name for it in self.wheels.setdefault(name, [])):
            return 400, b"File already exists"
        hashes = {"sha256": fields["sha256_digest"].get_payload()}
        self.wheels[name].append({"filename": file_name, "version": fields["version"].get_payload(), "hashes": hashes})
        return 200, b"OK"

    def store_crate(self, crate: dict[str, Any], file: bytes) -> Answer:
        def error(status: int, detail: str) -> Answer:
            return as_json({"errors": [{"detail": detail}]}, status)

        name = crate["name"]
        if name not in self.crates and len(self.crates) >= self.crates_burst:
            # The pause begins with the first try, so that a slow machine is refused too.
            self.next_crate_at = self.next_crate_at or time.time() + CRATES_PAUSE_SECONDS
            if time.time() < self.next_crate_at:
                named = formatdate(self.next_crate_at, usegmt=True)
                return error(429, f"You have published too many new crates. Please try again after {named} and see …")
            self.next_crate_at = None
        if unknown := [it["name"] for it in crate["deps"] if it["name"] not in self.crates]:
            return error(400, f"no known crate named `{unknown[0]}`")
        if any(it["vers"] == crate["vers"] for it in self.crates.setdefault(name, [])):
            return error(400, f"crate version `{crate['vers']}` is already uploaded")
        digest = hashlib.sha256(file).hexdigest()
        needs = [{**it, "req": it["version_req"]} for it in crate["deps"]]
        self.crates[name].append({"name": name, "vers": crate["vers"], "deps": needs, "cksum": digest, "features": {}})
        self.crate_files[digest] = file
        return as_json({})


def refusal(status: int) -> Answer:
    reasons = {400: "The name is not allowed", 403: "Package name too similar to existing package apollo-client"}
    return as_json({"error": reasons.get(status, "Too Many Requests")}, status)


class Handler(BaseHTTPRequestHandler):
    server: StandIns
    # For cargo's `Expect: 100-continue`.
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.answer(self.server.read(unquote(urlsplit(self.path).path)))

    def do_PUT(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.answer(self.server.write(self.path, self.headers.get("Content-Type", ""), body))

    do_POST = do_PUT

    def do_CONNECT(self) -> None:
        self.server.other_hosts.append(self.path)
        self.answer((403, b""))

    def answer(self, answer: Answer) -> None:
        status, body = answer
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *arguments: object) -> None:
        pass
