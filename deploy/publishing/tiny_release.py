"""A release for the test: a tagged clone with three empty crates, and artifacts for one platform."""

import json
import shutil
import subprocess
import tarfile
import zipfile
from pathlib import Path

from .release import LICENCES

DEPLOY = Path(__file__).resolve().parent.parent
VERSION = "1.2.3"
# Each crate's folder, and its dependency. The order of the uploads is the reverse of the alphabet's.
CRATES = {
    "apolo": (".", "[dependencies.apolo-ports]\npath = 'ports'"),
    "apolo-ports": ("ports", "[dev-dependencies.apolo-simulator]\npath = '../simulator'"),
    "apolo-simulator": ("simulator", None),
}


def write_clone(root: Path, environment: dict[str, str]) -> None:
    for name, (folder, dependency) in CRATES.items():
        manifest = f"[package]\nname = '{name}'\nversion = '{VERSION}'\nedition = '2024'\nlicense = 'MIT'\n"
        if dependency:
            manifest += f"{dependency}\nversion = '={VERSION}'\nregistry = 'stand-in'\n"
        write(root / folder / "Cargo.toml", manifest + ("[workspace]\n" if folder == "." else ""))
        write(root / folder / "src/lib.rs", "")
        for licence in LICENCES:
            if folder == ".":
                write(root / licence, f"the text of {licence}")
            else:
                (root / folder / licence).symlink_to(f"../{licence}")
    write(root / ".gitignore", "/target\n__pycache__\n")
    shutil.copytree(
        DEPLOY / "publishing", root / "deploy/publishing", ignore=shutil.ignore_patterns(".*", "__pycache__")
    )
    shutil.copy(DEPLOY / "publish", root / "deploy")
    subprocess.run(["cargo", "generate-lockfile", "--quiet", "--offline"], cwd=root, env=environment, check=True)
    commit_and_tag(root, environment)


def commit_and_tag(root: Path, environment: dict[str, str]) -> None:
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com"]
    for arguments in (["init"], ["add", "."], ["commit", "--message=release"], ["tag", "--force", f"v{VERSION}"]):
        subprocess.run([*git, *arguments], cwd=root, env=environment, check=True, capture_output=True)


def write_artifacts(folder: Path, stage: Path) -> str:
    """Returns npm's name of this machine's platform. The command's package is the real one, and its binary a script."""
    command, binary, client = stage / "command", stage / "binary", stage / "client"
    shutil.copytree(DEPLOY / "packaging/npm", command)
    write(binary / "bin/apolo", "#!/bin/sh\necho the binary runs\n")
    (binary / "bin/apolo").chmod(0o755)
    write(client / "package.json", json.dumps({"name": "apolo-client", "version": VERSION}))
    platform = subprocess.check_output(["node", "--print", "`${process.platform}-${process.arch}`"], text=True).strip()
    manifests = DEPLOY / "packaging/manifests.mjs"
    subprocess.run(["node", manifests, VERSION, *platform.split("-"), command, binary, ""], check=True)
    # Each further platform would cost the test two more uploads.
    manifest = json.loads((command / "package.json").read_text())
    manifest["optionalDependencies"] = {f"@apolo-gateway/{platform}": VERSION}
    write(command / "package.json", json.dumps(manifest))

    folder.mkdir(parents=True)
    for name, source in {"apolo-gateway": command, f"apolo-gateway-{platform}": binary, "apolo-client": client}.items():
        with tarfile.open(folder / f"{name}-{VERSION}.tgz", "w:gz") as archive:
            archive.add(source, "package")
    write_wheel(folder, "apolo_client", "any")
    write_wheel(folder, "apolo_gateway", "manylinux_2_34_x86_64")
    return platform


def write_wheel(folder: Path, module: str, platform: str) -> None:
    name = module.replace("_", "-")
    metadata = f"Metadata-Version: 2.4\nName: {name}\nVersion: {VERSION}\nDescription-Content-Type: text/markdown\n"
    with zipfile.ZipFile(folder / f"{module}-{VERSION}-py3-none-{platform}.whl", "w") as wheel:
        wheel.writestr(f"{module}-{VERSION}.dist-info/METADATA", f"{metadata}\nA description.")


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
