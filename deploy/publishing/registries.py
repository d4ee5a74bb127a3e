"""Asks each registry what it has, and uploads with its own client. `stand_ins` is the test's server, or `None`."""

import hashlib
import json
import os
import time
import urllib.error
import urllib.request
from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from .commands import CommandFailed, Failed, run
from .release import Package

# For one small answer of a registry.
LOOK_UP_SECONDS_MAX = 60
# The index of crates.io lists a crate within seconds, unless its queue is long. cargo itself waits only for a minute.
INDEX_SECONDS_MAX = 1800
INDEX_POLL_SECONDS = 10


class State(Enum):
    NEW_NAME = "new name"
    MISSING = "missing"
    THERE = "there"
    DIFFERENT = "different"


@dataclass(frozen=True)
class Listing:
    """What a registry has under a package's name."""

    state: State
    other_versions: list[str] = field(default_factory=list)


class Registry(ABC):
    name: str

    @abstractmethod
    def look_up(self, package: Package) -> Listing: ...

    @abstractmethod
    def problems_of_login(self, packages: list[Package]) -> list[str]: ...

    @abstractmethod
    def check(self, packages: list[Package]) -> None:
        """Runs the client's own checks, which upload nothing."""

    @abstractmethod
    def upload(self, package: Package) -> None: ...

    def advice(self, package: Package, output: str) -> str:
        """What to do after a failed upload."""
        return f"{self.name} did not take {package}. Remove the cause, and run this command again to continue."


class Npm(Registry):
    name = "npm"

    def __init__(self, stand_ins: str | None) -> None:
        self.url = f"{stand_ins}/npm/" if stand_ins else "https://registry.npmjs.org/"

    def look_up(self, package: Package) -> Listing:
        # With `write`, the answer is not from a cache, which may lack an upload of the last minutes.
        text = fetch(f"{self.url}{package.name.replace('/', '%2f')}?write=true")
        if text is None:
            return Listing(State.NEW_NAME)
        versions = json.loads(text).get("versions", {})
        digest = versions[package.version]["dist"]["shasum"] if package.version in versions else None
        return Listing(compare(package, "sha1", digest), [it for it in versions if it != package.version])

    def problems_of_login(self, packages: list[Package]) -> list[str]:
        try:
            user = run(self.command("whoami")).strip()
        except CommandFailed as failure:
            return [f"npm knows no user; run `npm login`. {failure}"]
        # The command may be uploaded before its binaries. It must never depend on packages in a stranger's scope.
        organisations = {package.scope for package in packages if package.scope and package.scope != user}
        problems = []
        for organisation in sorted(organisations):
            problem = f"{user} is not in npm's organisation {organisation}. Create it, or choose another with --scope."
            try:
                if user not in json.loads(run(self.command("org", "ls", organisation, "--json"))):
                    problems.append(problem)
            except CommandFailed as failure:
                problems.append(f"{problem} {failure}")
        return problems

    def check(self, packages: list[Package]) -> None:
        """npm's dry run asks the registry nothing that `look_up` has not."""

    def upload(self, package: Package) -> None:
        # A scope's registry in the user's .npmrc would go before `--registry`.
        of_scope = [f"--@{package.scope}:registry={self.url}"] if package.scope else []
        run(self.command("publish", str(package.path), "--access=public", *of_scope), may_ask=True)

    def advice(self, package: Package, output: str) -> str:
        if "too similar" in output:
            return f"npm refuses the name {package.name}. Run this command again with `--scope apolo-gateway`."
        return super().advice(package, output)

    def command(self, *arguments: str) -> list[str]:
        return ["npm", *arguments, f"--registry={self.url}", "--fetch-retries=0", "--loglevel=warn"]


class Pypi(Registry):
    name = "PyPI"

    def __init__(self, stand_ins: str | None) -> None:
        self.index_url = f"{stand_ins}/pypi/simple/" if stand_ins else "https://pypi.org/simple/"
        self.upload_url = f"{stand_ins}/pypi/legacy/" if stand_ins else "https://upload.pypi.org/legacy/"

    def look_up(self, package: Package) -> Listing:
        text = fetch(f"{self.index_url}{package.name}/", accept="application/vnd.pypi.simple.v1+json")
        if text is None:
            return Listing(State.NEW_NAME)
        project = json.loads(text)
        digests = {it["filename"]: it["hashes"]["sha256"] for it in project["files"]}
        state = compare(package, "sha256", digests.get(package.path.name))
        return Listing(state, [it for it in project["versions"] if it != package.version])

    def problems_of_login(self, packages: list[Package]) -> list[str]:
        return problems_of_token("TWINE_PASSWORD", self.name)

    def check(self, packages: list[Package]) -> None:
        run(["twine", "--no-color", "check", "--strict", *(str(package.path) for package in packages)])

    def upload(self, package: Package) -> None:
        # Only with `--verbose` does twine show why PyPI has refused a file.
        options = ["--non-interactive", "--disable-progress-bar", "--verbose", "--username=__token__"]
        run(["twine", "--no-color", "upload", *options, f"--repository-url={self.upload_url}", str(package.path)])


class Crates(Registry):
    name = "crates.io"

    def __init__(self, stand_ins: str | None, root: Path) -> None:
        self.root = root
        self.index_url = f"{stand_ins}/crates/index/" if stand_ins else "https://index.crates.io/"
        # The test's configuration of cargo defines `stand-in`.
        self.registry = "stand-in" if stand_ins else "crates-io"

    def look_up(self, package: Package) -> Listing:
        """Compares no contents. cargo packs a crate anew each time, and its lock file may then differ."""
        text = fetch(f"{self.index_url}{package.name[:2]}/{package.name[2:4]}/{package.name}")
        if text is None:
            return Listing(State.NEW_NAME)
        versions = [json.loads(line)["vers"] for line in text.splitlines()]
        state = State.THERE if package.version in versions else State.MISSING
        return Listing(state, [it for it in versions if it != package.version])

    def problems_of_login(self, packages: list[Package]) -> list[str]:
        return problems_of_token("CARGO_REGISTRY_TOKEN", self.name)

    def check(self, packages: list[Package]) -> None:
        print("building the packed crates, which takes minutes")
        self.publish(packages, "--dry-run")

    def upload(self, package: Package) -> None:
        self.publish([package], "--no-verify")
        # cargo can pack the next crate only when the index has this one.
        deadline = time.monotonic() + INDEX_SECONDS_MAX
        while self.look_up(package).state is not State.THERE:
            if time.monotonic() > deadline:
                raise Failed(f"{self.name} has taken {package}, but does not list it yet. Run this again when it does.")
            print(f"waiting until {self.name} lists {package}")
            time.sleep(INDEX_POLL_SECONDS)

    def publish(self, packages: list[Package], option: str) -> None:
        names = [f"--package={package.name}" for package in packages]
        run(["cargo", "publish", "--locked", f"--registry={self.registry}", option, *names], self.root)


def fetch(url: str, accept: str = "*/*") -> str | None:
    """`None` means that the registry does not have the name. No other failure may be taken for that."""
    request = urllib.request.Request(url, headers={"Accept": accept, "User-Agent": "apolo's deploy/publish"})
    try:
        with urllib.request.urlopen(request, timeout=LOOK_UP_SECONDS_MAX) as answer:
            return str(answer.read(), "utf-8")
    except OSError as error:
        if isinstance(error, urllib.error.HTTPError) and error.code == 404:
            return None
        raise Failed(f"failed to read {url}: {error}") from None


def compare(package: Package, algorithm: str, published_digest: str | None) -> State:
    if published_digest is None:
        return State.MISSING
    digest = hashlib.new(algorithm, package.path.read_bytes()).hexdigest()
    return State.THERE if digest == published_digest else State.DIFFERENT


def problems_of_token(variable: str, registry: str) -> list[str]:
    return [] if os.environ.get(variable) else [f"{variable} is not set. It must have an API token of {registry}."]
