"""A node with the bot on each machine, as deploy/README.md describes it: with Compose, and with systemd."""

import re
import shlex
from abc import abstractmethod

from machines import Machine
from shell import ROOT, require, run, until
from suite import Suite
from users import API

# The scenarios measure overlaps, moves and repeats.
CHOICES = "APOLO_DEPLOY=start-first APOLO_BOT_MOVES=always APOLO_REPEATS=on"


class OnMachines(Suite):
    FAULTS = ("lost_machine",)

    @abstractmethod
    def set_up(self, machine: Machine) -> None: ...

    @abstractmethod
    def start_daemon(self, machine: Machine) -> None: ...

    @abstractmethod
    def apolo(self, machine: Machine, arguments: str) -> str: ...

    def install(self) -> None:
        run(f"""
            cd {self.work}/shared; apolo/usr/local/bin/apolo ca create --ca-dir ca
            cp -r {ROOT}/deploy/compose/own-image .
            printf '%s\n' DISCORD_TOKEN=simulated DISCORD_API={API} >.env""")
        for machine in self.machines.values():
            self.set_up(machine)

    def settle(self) -> None:
        machines = self.machines.values()
        until("all may be updated", lambda: all(self.apolo(it, "health --update") for it in machines))
        until("all are ready", lambda: all(self.apolo(it, "status --ready") for it in machines))

    def logs(self) -> str:
        questions = ("status", "events", "logs")
        return "\n".join(self.apolo(at, f"{it} 2>&1 || true") for at in self.machines.values() for it in questions)

    def lost_machine(self) -> None:
        """After the boot, only Docker or systemd is started. That must start the node."""
        machine = self.machines[self.users.await_answer().host]
        machine.lose()
        self.users.await_answer()
        machine.boot()
        self.start_daemon(machine)


class Compose(OnMachines):
    PLANNED = ("rollout", "image_crashes")

    def set_up(self, machine: Machine) -> None:
        self.start_daemon(machine)
        machine.run(f"""
            cd {self.work}/shared; docker load --input images.tar
            cp -r own-image /srv/bot; cp -r apolo/usr/local/bin/apolo ca .env /srv/bot/
            printf '%s\n' {CHOICES} >>/srv/bot/.env
            chown -R 1000:1000 /srv/bot/ca""")
        self.update(machine, 1)

    def start_daemon(self, machine: Machine) -> None:
        machine.start("dockerd")
        until("Docker answers", lambda: machine.run("docker version"), 90)

    def apolo(self, machine: Machine, arguments: str) -> str:
        return machine.run(f"docker exec bot-bot-1 apolo {arguments}")

    def update(self, machine: Machine, tag: object) -> None:
        machine.run(f"""
            cd /srv/bot; sed -i /^BOT_IMAGE=/d .env; echo BOT_IMAGE=my-bot:{tag} >>.env
            docker compose up --detach --build""")

    def rollout(self) -> None:
        self.version += 1
        for machine in self.machines.values():
            self.update(machine, self.version)
            self.settle()
        self.require_current_version()

    def image_crashes(self) -> None:
        machine = list(self.machines.values())[self.round % 3]

        def has_failed() -> bool:
            status = self.apolo(machine, "status || true")
            passes = "passes" in self.apolo(machine, "health --update && echo passes || true")
            if passes or "\nhealthy:" in status:
                verdicts.append("`health --update` has passed" if passes else status)
            return bool(re.search("release .* has failed", status))

        verdicts: list[str] = []
        self.update(machine, "crashes")
        until("the status names the failure", has_failed)

        require(not verdicts, f"the node has let the update go on: {verdicts[:1]}")
        self.require_current_version()
        self.update(machine, self.version)


class Systemd(OnMachines):
    PLANNED = ("restart",)
    # The bot ignores them.
    ODD_WORDS = ("a b", "it's", '"%n"', "$HOME")

    def set_up(self, machine: Machine) -> None:
        machine.run(f"""
            cd {self.work}/shared; cp /etc/hosts /etc/machine-id /etc/resolv.conf /guest/etc/
            echo {machine.name} >/guest/etc/hostname
            cp -a bot/usr/local /guest/usr/; cp -r bot/app /guest/srv/bot; cp -r ca .env /guest/srv/bot/
            sed -i 's/node /node --env-file=.env /' /guest/srv/bot/package.json
            install -m 755 apolo/usr/local/bin/apolo /guest/usr/bin/apolo
            systemctl --root /guest mask docker.service docker.socket containerd.service timers.target""")
        settings = f"[Service]\nEnvironment=VERSION=1 DISCORD_API={API} {CHOICES}\n"
        machine.write("/guest/etc/systemd/system/apolo-bot.service.d/test.conf", settings)
        self.start_daemon(machine)
        command = ["npm", "start", "--", *self.ODD_WORDS]
        line = ["join", *self.machines, "--expect", "3", "--ca-dir", "./ca", "--", *command]
        self.in_guest(
            machine,
            f"""useradd --create-home bot; chown -R bot: /srv/bot; cd /srv/bot; PATH=/usr/local/bin:$PATH
            runuser -u bot -- apolo startup {shlex.join(line)} >/etc/systemd/system/apolo-bot.service
            systemctl daemon-reload; systemctl enable --now apolo-bot""",
        )
        main = "/proc/$(systemctl show --value -p MainPID apolo-bot)"
        words = self.in_guest(machine, f"tr '\\0' '\\n' <{main}/cmdline").splitlines()
        require(words[1:] == line, f"systemd has changed the line: {words}")

    def start_daemon(self, machine: Machine) -> None:
        group = f"/sys/fs/cgroup/boot-{machine.boots}"
        machine.start(f"""
            mkdir {group}; echo $$ >{group}/cgroup.procs
            exec systemd-nspawn --boot -D /guest -M {machine.name} --register=no --keep-unit --console=passive \
              --resolv-conf=off --link-journal=no""")
        until("systemd has booted", lambda: self.in_guest(machine, "systemctl is-active multi-user.target"), 90)

    def in_guest(self, machine: Machine, command: str) -> str:
        return machine.run(f'nsenter --all --target "$(pgrep -ox systemd)" sh -ec {shlex.quote(command)}')

    def apolo(self, machine: Machine, arguments: str) -> str:
        return self.in_guest(machine, f"cd /srv/bot; apolo {arguments}")

    def restart(self) -> None:
        self.in_guest(self.machines[self.users.await_answer().host], "systemctl restart apolo-bot")
