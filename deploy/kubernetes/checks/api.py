"""A Kubernetes API on loopback that knows one object: enough for helm's `lookup` and `--reuse-values`."""

import json
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from .manifests import Object

# The kinds that the chart makes in the checks that ask a server.
KINDS = {
    "v1": ["ConfigMap", "Service", "ServiceAccount"],
    "apps/v1": ["Deployment", "StatefulSet"],
    "autoscaling/v2": ["HorizontalPodAutoscaler"],
    "networking.k8s.io/v1": ["Ingress", "NetworkPolicy"],
    "monitoring.coreos.com/v1": ["PodMonitor"],
    "policy/v1": ["PodDisruptionBudget"],
}


@contextmanager
def serving(found: Object | None = None) -> Iterator[list[str]]:
    """helm's options for a dry run against an API that has this object. The API ends with the block."""
    answers = discovery()
    if found:
        collection = f"{path_of(found['apiVersion'])}/namespaces/default/{resource(found['kind'])['name']}"
        answers[collection] = {"apiVersion": found["apiVersion"], "kind": f"{found['kind']}List", "items": [found]}
        answers[f"{collection}/{found['metadata']['name']}"] = found

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            answer = answers.get(self.path.partition("?")[0])
            missing = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404}
            body = json.dumps(answer or missing).encode()
            self.send_response(200 if answer else 404)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:
            """Requests are not for the output."""

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
    try:
        target = [f"--kube-apiserver=http://127.0.0.1:{server.server_port}", f"--kubeconfig={os.devnull}"]
        yield [*target, "--namespace=default", "--dry-run=server", "--disable-openapi-validation"]
    finally:
        server.shutdown()
        server.server_close()


def discovery() -> dict[str, Object]:
    """What a client asks for first: which kinds there are, and under which paths."""
    groups: list[Object] = []
    answers: dict[str, Object] = {
        "/version": {"major": "1", "minor": "37", "gitVersion": "v1.37.0"},
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/apis": {"kind": "APIGroupList", "groups": groups},
    }
    for api, kinds in KINDS.items():
        group, _, version = api.rpartition("/")
        if group:
            served = {"groupVersion": api, "version": version}
            groups.append({"name": group, "versions": [served], "preferredVersion": served})
        resources = [resource(kind) for kind in kinds]
        answers[path_of(api)] = {"kind": "APIResourceList", "groupVersion": api, "resources": resources}
    return answers


def path_of(api: str) -> str:
    return f"/apis/{api}" if "/" in api else f"/api/{api}"


def resource(kind: str) -> Object:
    singular = kind.lower()
    plural = {"networkpolicy": "networkpolicies", "ingress": "ingresses"}.get(singular, singular + "s")
    return {"name": plural, "singularName": singular, "namespaced": True, "kind": kind, "verbs": ["get"]}
