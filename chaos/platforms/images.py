"""Writes the tests' images in the format of `docker save`, from this machine's files. Nothing is pulled."""

import hashlib
import json
import platform
from pathlib import Path

from shell import HERE, ROOT, run

BROKEN = ("crashes", "hangs", "idles")


def build(binary: Path, system: Path, work: Path, versions: int, saved: Path | None) -> Path:
    """The bot's tags are the numbers from 1 to `versions`, and those of BROKEN. `saved` may bring apolo's image."""
    run(f"""
        {ROOT}/tests/install npm tests/libraries
        cd {work}/shared; mkdir -p images apolo/usr/local/bin pause bot/{{app,tmp,bin,usr/bin,usr/local/bin}}
        strip -o apolo/usr/local/bin/apolo {binary}
        cp {system}/usr/bin/{{tini-static,busybox}} pause/
        cd bot; chmod 1777 tmp
        cp {system}/usr/bin/busybox bin/
        for name in sh mkdir chown wget; do ln -s busybox bin/$name; done; ln -s /bin/busybox usr/bin/env
        mkdir etc; echo root:x:0:0::/:/bin/sh >etc/passwd; echo root:x:0: >etc/group
        node=$(node -p process.execPath); cp "$node" usr/local/bin/node
        cp --parents -L $(ldd "$node" | grep -o '/[^ ]*') .
        cp -rL "$(dirname "$(realpath "$(command -v npm)")")/.." usr/local/npm
        ln -s ../npm/bin/npm-cli.js usr/local/bin/npm
        cp -rL {ROOT}/tests/libraries/node_modules {HERE}/bot.mjs app/
        echo '{{"scripts": {{"start": "node bot.mjs"}}}}' >app/package.json; echo update-notifier=false >app/.npmrc""")
    folder = work / "shared/images"
    apolo, pause, bot = (layer(folder, name) for name in ("apolo", "pause", "bot"))
    path = "PATH=/usr/local/bin:/usr/bin:/bin"
    manifest = [
        # Only the binary: no C library, no shell and no /etc.
        image(folder, "apolo-bot:test", apolo, Env=[path]),
        image(folder, "pause:test", pause, Entrypoint=["/tini-static", "--", "/busybox", "sleep", "inf"]),
        *(
            image(folder, f"my-bot:{tag}", bot, Env=[path, f"VERSION={tag}"], WorkingDir="/app")
            for tag in (*range(1, versions + 1), *BROKEN)
        ),
    ]
    if saved:
        run(f"tar -C {folder} -xf {saved} blobs")
        [manifest[0]] = json.loads(run(f"tar -xOf {saved} manifest.json"))
    (folder / "manifest.json").write_text(json.dumps(manifest))
    run(f"cd {folder}; tar -cf ../images.tar --remove-files *")
    return work / "shared/images.tar"


def layer(folder: Path, name: str) -> str:
    digest = run(f"tar -C {folder}/../{name} -c . | tee {folder}/layer | openssl sha256 -r").split()[0]
    (folder / "layer").rename(folder / f"{digest}.tar")
    return digest


def image(folder: Path, name: str, digest: str, **config: object) -> dict[str, object]:
    processor = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
    files = {"type": "layers", "diff_ids": [f"sha256:{digest}"]}
    history = [{"created": "2020-01-01T00:00:00Z"}]
    text = json.dumps({"architecture": processor, "os": "linux", "config": config, "rootfs": files, "history": history})
    file = f"{hashlib.sha256(text.encode()).hexdigest()}.json"
    (folder / file).write_text(text)
    return {"Config": file, "RepoTags": [name], "Layers": [f"{digest}.tar"]}
