"""The bot as a Deployment under `apolo exec`. The nodes run in an image that has nothing but the binary."""

import time
from ipaddress import IPv4Address

from on_kubernetes import CHART, OnKubernetes
from shell import until


class Deployment(OnKubernetes):
    PLANNED = ("rollout",)
    FAULTS = ("lost_entry_machine", "hang")

    def install(self) -> None:
        self.create_secrets()
        intents = "--set-literal settings.DISCORD_INTENTS=GUILDS,GUILD_MESSAGES,MESSAGE_CONTENT"
        app = "app.enabled=true,app.image=my-bot:1,app.command={node,bot.mjs}"
        self.install_chart(f"--set '{app},deployOrder=start-first,repeats=true' {intents}")

    def rollout(self) -> None:
        self.version += 1
        self.helm(f"upgrade apolo {CHART} --reuse-values --set app.image=my-bot:{self.version}")
        self.kubectl("rollout status deployment apolo-app --timeout 180s")
        self.require_current_version()

    def lost_entry_machine(self) -> None:
        bot = self.users.await_answer().host
        # The bot's own machine must stay.
        if self.machine_of(entry := self.entry_of(bot)) == self.machine_of(bot):
            self.kubectl(f"delete pod {entry}")
            self.settle()
            self.users.begin()
        with self.lost(self.entry_of(bot)):
            self.users.await_answer()
        self.silence_seconds_max = 10

    def entry_of(self, bot: str) -> str:
        """The pod to which the bot has the most connections. `exec` itself has one to each."""
        table = self.kubectl(f"exec {bot} -- busybox cat /proc/net/tcp")

        def connections(address: str) -> int:
            return table.count(f"{IPv4Address(address).packed[::-1].hex().upper()}:{7420:04X} 01")

        pods = self.get("pods -l app=apolo-bot")["items"]
        return str(max(pods, key=lambda it: connections(it["status"]["podIP"]))["metadata"]["name"])

    def hang(self) -> None:
        self.kubectl(f"exec {self.users.await_answer().host} -- wget -qO- http://127.0.0.1:3000/hang")
        time.sleep(1)
        until("Kubernetes restarts the bot", self.users.await_answer)
