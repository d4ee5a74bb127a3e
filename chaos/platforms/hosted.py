"""The bot in the nodes' pods, installed with the chart or with an overlay."""

import json
import os
import re
import time

from on_kubernetes import CHART, OnKubernetes
from shell import ROOT, require, until
from users import API

PODS = [f"apolo-bot-{number}" for number in range(3)]


class Chart(OnKubernetes):
    PLANNED: tuple[str, ...] = (
        *("deleted_pod", "drained_machine", "rollout", "scale"),
        *("image_crashes", "image_hangs", "image_idles"),
    )
    FAULTS: tuple[str, ...] = ("lost_machine", "hang")

    def install(self) -> None:
        values = "hosted.image=my-bot:1,hosted.command={node,bot.mjs},hosted.webPort=3000,scaleInOrder=true"
        choices = "deployOrder=start-first,repeats=true,holdCommands=2min"
        self.install_chart(f"--set '{values},{choices}' --set-file hosted.token={self.token}")

    def update(self, tag: object) -> None:
        self.helm(f"upgrade apolo {CHART} --reuse-values --set hosted.image=my-bot:{tag}")

    def roll_back(self) -> None:
        self.helm("rollback apolo")

    def settle(self) -> None:
        super().settle()
        require("] ready in " in self.apolo("logs --tail 1000"), "`apolo logs` lacks the bot's output")
        host = self.users.await_answer().host
        # With a cluster of the test's own, no NetworkPolicy keeps a node's pod from the Service.
        url = "http://apolo-bot-web" if self.machines else "http://127.0.0.1:7480"
        pages = self.kubectl(f"exec apolo-bot-0 -- wget -qO- {f'{url} ' * 10}")
        require(pages == host * 10, f"the bot runs in {host}, but its Service answers {pages}")

    def deleted_pod(self) -> None:
        self.kubectl(f"delete pod {self.users.await_answer().host}")

    def drained_machine(self) -> None:
        machine = self.machine_of(self.users.await_answer().host)
        self.kubectl(f"drain {machine} --delete-emptydir-data --timeout 180s")
        self.users.await_answer()
        self.kubectl(f"uncordon {machine}")

    def rollout(self) -> None:
        self.version += 1
        self.update(self.version)
        self.settle()
        self.require_current_version()

    def scale(self) -> None:
        self.kubectl("scale statefulset apolo-bot --replicas=5")
        self.settle()
        until("a new node has a shard", lambda: re.search("apolo-bot-[34]", self.apolo("shards")))
        self.kubectl("scale statefulset apolo-bot --replicas=3")
        until("two nodes have left", lambda: len(json.loads(self.apolo("status --json"))["nodes"]) == 3)

    def image_crashes(self) -> None:
        self.broken_rollout("crashes")

    def image_hangs(self) -> None:
        self.broken_rollout("hangs")

    def image_idles(self) -> None:
        self.broken_rollout("idles")

    def broken_rollout(self, tag: str) -> None:
        self.move_bot(PODS[self.round % 3])
        others = "get pod apolo-bot-0 apolo-bot-1 -o jsonpath='{.items[*].metadata.uid}'"
        before = self.kubectl(others)

        self.update(tag)
        until("the status names the failure", lambda: " has failed on " in self.apolo("status || true"))
        # Longer than minReadySeconds, after which the rollout would go on.
        time.sleep(12)

        [container] = self.get("pod apolo-bot-2")["status"]["containerStatuses"]
        require(not container["ready"], "the pod with the broken image is ready")
        self.require_current_version()
        (self.work / f"status-{tag}.log").write_text(self.apolo("status || true"))
        self.roll_back()
        self.kubectl("delete pod apolo-bot-2 --ignore-not-found")
        self.settle()
        require(self.kubectl(others) == before, "the rollout has replaced more than its first pod")

    def move_bot(self, pod: str) -> None:
        if self.users.await_answer().host == pod:
            return
        others = [it for it in PODS if it != pod]
        for other in others:
            self.apolo(f"drain {other}")
        until(f"the bot runs in {pod}", lambda: self.users.await_answer().host == pod)
        for other in others:
            self.apolo(f"undrain {other}")
        self.settle()

    def lost_machine(self) -> None:
        with self.lost(self.users.await_answer().host):
            until("the next process is ready", lambda: self.users.await_answer().start_seconds)
            self.silence_seconds_max = 5 + self.users.await_answer().start_seconds

    def hang(self) -> None:
        self.kubectl(f"exec {self.users.await_answer().host} -- wget -qO- http://127.0.0.1:3000/hang")
        time.sleep(1)
        self.users.await_answer()


class Overlay(Chart):
    PLANNED = ("rollout", "image_crashes")
    FAULTS = ("all_pods_deleted", "lost_volume")

    def install(self) -> None:
        self.create_secrets()
        self.update(1)

    def update(self, tag: object) -> None:
        deploy = os.path.relpath(ROOT / "deploy/kubernetes", self.work)
        settings = {"DISCORD_API": API, "APOLO_REPEATS": "on", "APOLO_HOLD_COMMANDS": "2min"}
        changes = {
            "ConfigMap": [{"op": "add", "path": f"/data/{name}", "value": value} for name, value in settings.items()],
            "StatefulSet": [{"op": "add", "path": "/spec/template/spec/containers/0/args", "value": ["npm", "start"]}],
        }
        overlay = {
            "resources": [f"{deploy}/overlays/hosted"],
            "components": [f"{deploy}/components/web", f"{deploy}/components/start-first"],
            "images": [
                {"name": "apolo-bot", "newTag": "test"},
                {"name": "your-bot", "newName": "my-bot", "newTag": str(tag)},
            ],
            "patches": [{"target": {"kind": kind}, "patch": json.dumps(it)} for kind, it in changes.items()],
        }
        (self.work / "kustomization.yaml").write_text(json.dumps(overlay))
        self.kubectl(f"apply -k {self.work}")

    def roll_back(self) -> None:
        self.kubectl("rollout undo statefulset apolo-bot")

    def all_pods_deleted(self) -> None:
        self.kubectl("delete pod -l app=apolo-bot")

    def lost_volume(self) -> None:
        pod = PODS[self.round % 3]
        self.kubectl(f"delete pvc data-{pod} --wait=false")
        self.kubectl(f"delete pod {pod}")
