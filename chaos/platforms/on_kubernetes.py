"""What the suites on Kubernetes share: a namespace of their own, and the commands of deploy/kubernetes/README.md."""

import json
import secrets
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import cluster
from machines import Machine
from shell import ROOT, run, until
from suite import Suite
from users import API, PORT, Users

CHART = ROOT / "deploy/helm/apolo"

# Gives the simulator the name `discord`, and lets the pods reach it.
DISCORD = """apiVersion: v1
kind: Service
metadata: { name: discord }
spec: { clusterIP: None }
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: { name: discord, labels: { kubernetes.io/service-name: discord } }
addressType: IPv4
endpoints: [{ addresses: [ADDRESS] }]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: discord }
spec:
  podSelector: { matchLabels: { app: apolo-bot } }
  policyTypes: [Egress]
  egress: [{ to: [{ ipBlock: { cidr: ADDRESS/32 } }], ports: [{ port: PORT }] }]
"""


class OnKubernetes(Suite):
    def __init__(self, users: Users, machines: list[Machine], work: Path, context: str):
        super().__init__(users, machines, work)
        self.context, self.name = shlex.quote(context), f"apolo-test-{secrets.token_hex(4)}"
        # With a newline, as an editor writes it.
        self.token = work / "discord-token"
        self.token.write_text("simulated\n")

    @contextmanager
    def namespace(self, discord_address: str) -> Iterator[None]:
        self.kubectl(f"create namespace {self.name}")
        try:
            self.kubectl(f"label namespace {self.name} pod-security.kubernetes.io/enforce=restricted")
            self.kubectl("create -f -", DISCORD.replace("ADDRESS", discord_address).replace("PORT", str(PORT)))
            yield
        finally:
            self.kubectl(f"delete namespace {self.name} --wait=false")

    def create_secrets(self) -> None:
        run(f"{self.work}/shared/apolo/usr/local/bin/apolo ca create --ca-dir {self.work}/authority")
        tokens = " ".join(f"--from-literal={it}-token={secrets.token_hex()}" for it in ("api", "bot"))
        self.kubectl(f"create secret generic apolo-ca --from-file={self.work}/authority")
        self.kubectl(f"create secret generic apolo-tokens {tokens}")
        self.kubectl(f"create secret generic discord-secret --from-file=token={self.token}")

    def install_chart(self, options: str) -> None:
        self.helm(f"install apolo {CHART} --set image.tag=test,settings.DISCORD_API={API} {options}")

    def settle(self) -> None:
        def is_rolled_out() -> bool:
            it = self.get("statefulset apolo-bot")
            counts = {it["status"].get(name) for name in ("replicas", "updatedReplicas", "availableReplicas")}
            is_seen = it["status"].get("observedGeneration") == it["metadata"]["generation"]
            return is_seen and counts == {it["spec"]["replicas"]}

        until("all pods are updated and available", is_rolled_out, 400)
        until("the cluster is ready", lambda: self.apolo("status --ready"))

    @contextmanager
    def lost(self, pod: str) -> Iterator[None]:
        """Loses the pod's machine, and brings it back afterwards."""
        machine = self.machines[self.machine_of(pod)]
        machine.lose()
        yield
        machine.boot()
        cluster.start_kubelet(machine)
        until(f"{pod} is back", lambda: self.kubectl(f"exec {pod} -- apolo status --ready"))

    def logs(self) -> str:
        pods = "logs -l app --all-containers --prefix --tail 500"
        questions = ("get pods -o wide", "exec apolo-bot-0 -- apolo status", "get events", pods)
        return "\n".join(self.kubectl(f"{it} 2>&1 || true") for it in questions)

    def machine_of(self, pod: str) -> str:
        return str(self.get(f"pod {pod}")["spec"]["nodeName"])

    def apolo(self, arguments: str) -> str:
        return self.kubectl(f"exec apolo-bot-0 -- apolo {arguments}")

    def get(self, what: str) -> Any:
        return json.loads(self.kubectl(f"get {what} -o json"))

    def kubectl(self, arguments: str, stdin: str = "") -> str:
        return run(f"kubectl --context {self.context} --namespace {self.name} {arguments}", stdin)

    def helm(self, arguments: str) -> str:
        return run(f"helm --kube-context {self.context} --namespace {self.name} {arguments}")
