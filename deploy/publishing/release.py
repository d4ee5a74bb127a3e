"""Finds the packages of a release: the crates in the clone, and the others among the workflow's artifacts."""

import fnmatch
import gzip
import io
import json
import tarfile
from dataclasses import dataclass
from graphlib import TopologicalSorter
from pathlib import Path
from typing import Any

from .commands import Failed, run

COMMAND = "apolo-gateway"
CLIENT = "apolo-client"
LICENCES = ("LICENSE-APACHE", "LICENSE-MIT")
NPM_MANIFEST = "package/package.json"


@dataclass(frozen=True)
class Package:
    name: str
    version: str
    # The file to upload, or a crate's folder.
    path: Path

    @property
    def scope(self) -> str | None:
        return self.name[1:].partition("/")[0] if self.name.startswith("@") else None

    def __str__(self) -> str:
        return self.path.name if self.path.suffix == ".whl" else f"{self.name} {self.version}"


def crates(root: Path) -> list[Package]:
    """Each crate comes after its dependencies. crates.io requires that for those of its tests too."""
    members = json.loads(run(["cargo", "metadata", "--no-deps", "--format-version=1"], root))["packages"]
    public = {it["name"]: it for it in members if it["publish"] != []}
    needs = {name: sorted(public.keys() & {it["name"] for it in public[name]["dependencies"]}) for name in public}
    found = [
        Package(name, public[name]["version"], Path(public[name]["manifest_path"]).parent)
        for name in TopologicalSorter(needs).static_order()
    ]
    for crate in found:
        for licence in LICENCES:
            if not (crate.path / licence).is_file():
                raise Failed(f"the crate {crate.name} lacks {licence}: add a link to it in {crate.path}")
    return found


def problems_of_clone(root: Path, version: str) -> list[str]:
    """The crates are packed from the clone, so it must be the commit that the workflow has built."""
    problems = []
    if f"v{version}" not in run(["git", "tag", "--points-at", "HEAD"], root).split():
        problems.append(f"The clone is not at the tag v{version}.")
    if changes := run(["git", "status", "--porcelain"], root).splitlines():
        problems.append(f"The clone has files that are not committed, such as {changes[0][3:]}.")
    return problems


def artifacts(folder: Path, version: str) -> tuple[list[Package], list[Package]]:
    """The npm packages and the wheels. It fails unless they are complete."""
    if not folder.is_dir():
        raise Failed(f"there is no folder {folder}")
    # Each platform's artifact has the command and the clients. Every run takes the same one of them.
    files = {path.name: path for path in sorted(folder.rglob("*"), reverse=True)}

    def required(name: str, file_name: str) -> Package:
        if file_name not in files:
            raise Failed(f"{folder} lacks {file_name}: download and unpack all artifacts of the tag v{version}")
        return Package(name, version, files[file_name])

    def for_npm(name: str) -> Package:
        return required(name, f"{npm_file_stem(name)}-{version}.tgz")

    command = for_npm(COMMAND)
    binaries = [for_npm(name) for name in npm_manifest(command.path)["optionalDependencies"]]
    client_wheel = required(CLIENT, f"apolo_client-{version}-py3-none-any.whl")
    wheels = [required(COMMAND, name) for name in sorted(fnmatch.filter(files, f"apolo_gateway-{version}-*.whl"))]
    if len(wheels) != len(binaries):
        raise Failed(f"{folder} has {len(wheels)} wheels of {COMMAND} {version} for {len(binaries)} platforms")
    return [for_npm(CLIENT), command, *binaries], [client_wheel, *wheels]


def in_scope(package: Package, scope: str, into: Path) -> Package:
    """Packs an npm package under its name in `scope`. The bytes are the same each time, so a later run knows them."""

    def scoped(name: str) -> str:
        return f"@{scope}/{name.rpartition('/')[2]}"

    manifest = npm_manifest(package.path)
    manifest["name"] = scoped(package.name)
    if package.name == COMMAND:
        manifest["optionalDependencies"] = {scoped(name): it for name, it in manifest["optionalDependencies"].items()}
    text = f"{json.dumps(manifest, indent=2)}\n".encode()

    path = into / f"{npm_file_stem(manifest['name'])}-{package.version}.tgz"
    with (
        tarfile.open(package.path) as source,
        gzip.GzipFile(path, "wb", compresslevel=6, mtime=0) as compressed,
        tarfile.open(fileobj=compressed, mode="w") as target,
    ):
        for member in source:
            if member.name == NPM_MANIFEST:
                member.size = len(text)
                target.addfile(member, io.BytesIO(text))
            else:
                target.addfile(member, source.extractfile(member))
    return Package(manifest["name"], package.version, path)


def npm_file_stem(name: str) -> str:
    return name.removeprefix("@").replace("/", "-")


def npm_manifest(path: Path) -> dict[str, Any]:
    try:
        with tarfile.open(path) as archive:
            manifest: dict[str, Any] = json.load(archive.extractfile(NPM_MANIFEST) or io.BytesIO())
            return manifest
    except (tarfile.TarError, EOFError, KeyError, ValueError) as error:
        raise Failed(f"{path} is not an npm package: {error}") from None
