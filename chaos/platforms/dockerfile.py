"""Builds the unchanged Dockerfile with a test machine's Docker. No image can be pulled, so this makes its bases."""

import re
from pathlib import Path

from machines import Machine
from shell import ROOT, run, until

TAG = "apolo-bot:test"


def build(machine: Machine, builder: Path, work: Path, archive: Path) -> None:
    """Saves the image in `archive`, and its program beside that. `builder` is a Debian with a C compiler."""
    bases = dict(re.findall(r"^ARG (\w+)_IMAGE=(.+)$", (ROOT / "Dockerfile").read_text(), re.MULTILINE))
    machine.start("dockerd")
    until("Docker starts", lambda: machine.run("docker info"))
    known = machine.run("docker images --format '{{.Repository}}:{{.Tag}}'").split()
    if bases["RUST"] not in known:
        import_rust(machine, builder, bases["RUST"])
    if bases["RUNTIME"] not in known:
        import_runtime(machine, builder, work, bases["RUNTIME"])
    source = work / "shared/source"
    run(f"rm -rf {source}; mkdir {source}; cd {ROOT}; git ls-files -z | tar --null -T - -c | tar -C {source} -x")
    commit = run(f"git -C {ROOT} rev-parse HEAD").strip()
    machine.run(f"docker build --build-arg APOLO_COMMIT={commit} --tag {TAG} {source} >{work}/shared/build.log")
    print(machine.run(f"docker run --rm {TAG} --version; docker images {TAG}"), end="")
    run(f"({machine.inside(f'docker save {TAG}')}) >{archive}")
    copy = machine.inside(f"docker cp $(docker create {TAG}):/usr/local/bin/apolo -")
    run(f"({copy}) | tar -C {archive.parent} -x")


def import_rust(machine: Machine, builder: Path, name: str) -> None:
    """The machine has no route to crates.io, so the image brings the crates."""
    settings = "ENV PATH=/usr/local/bin:/usr/bin CARGO_HOME=/usr/local/cargo CARGO_NET_OFFLINE=true"
    run(f"""
        set -o pipefail; cd {ROOT}; cargo fetch --locked
        tar -C "$(rustc --print sysroot)" -c bin lib | tar -C {builder}/usr/local -x
        mkdir -p {builder}/usr/local/cargo/registry
        cp -r "${{CARGO_HOME:-$HOME/.cargo}}"/registry/{{index,cache}} {builder}/usr/local/cargo/registry/
        tar -C {builder} -c . | ({machine.inside(f"docker import --change '{settings}' - {name}")})""")


def import_runtime(machine: Machine, builder: Path, work: Path, name: str) -> None:
    """Like distroless, it has a user and the certificates, but no shell. A static program needs no more."""
    run(f"""
        set -o pipefail; mkdir -p {work}/runtime/{{etc/ssl/certs,tmp}}; cd {work}/runtime; chmod 1777 tmp
        cp {builder}/etc/ssl/certs/ca-certificates.crt etc/ssl/certs/
        echo nonroot:x:65532:65532::/:/sbin/nologin >etc/passwd
        tar -c . | ({machine.inside(f"docker import --change 'ENV PATH=/usr/local/bin' - {name}")})""")
