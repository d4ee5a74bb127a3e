"""The chart's numbers: however Helm gets them, a manifest has their digits, and never a rounded value."""

import base64
import gzip
import json
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from . import api, kustomize, schemas
from .chart import accepted, differences
from .manifests import Manifests, Object

# Go prints a float64 with an exponent from a million on.
INTENTS = 3276799
EXACT_MAX = 2**53 - 1
DISCORD_ID = 1234567890123456789


def checks(helm: str, chart: Path) -> Iterator[tuple[str, Iterator[str]]]:
    ways = {"a values file": from_file, "--set": from_set, "--set-json": from_json, "--reuse-values": from_release}
    for way, function in ways.items():
        render = partial(function, helm, chart)
        for layout in ("hosted", "app", "bot"):
            yield f"chart: digits for `{layout}` from {way}", other_than_quoted(render, layout)
        if function is from_set:
            yield f"chart: keeps an id from {way}", other_id(render, DISCORD_ID)
            continue
        yield f"chart: keeps an id in quotes from {way}", other_id(render, str(DISCORD_ID))
        for path, values in {
            "settings.OWNER": {"settings": {"OWNER": EXACT_MAX + 2}},
            "app.env[0].value": {"app": {"env": [{"name": "OWNER", "value": DISCORD_ID}]}},
            "command[1]": {"command": ["bot", -DISCORD_ID]},
        }.items():
            reason = f"{path} is a number too large"
            yield f"chart: refuses a rounded {path} from {way}", accepted(partial(render, values), reason)


def values_of(layout: str, text: Callable[[float], object]) -> Object:
    """A number in each kind of place. `text` is applied where Kubernetes wants a string."""
    number = text(INTENTS)
    labels = {"example.org/id": number}
    env = [{"name": f"N{nth}", "value": text(it)} for nth, it in enumerate([0, -INTENTS, EXACT_MAX, 1234567.5])]
    bot = {"image": "your-bot:1.0.0", "env": env}
    command = ["bot", "--intents", number]
    layouts = {
        "hosted": {**bot, "command": command, "webPort": 3000, "securityContext": {"runAsUser": 1000680000}},
        "app": {**bot, "enabled": True, "command": command, "livenessProbe": {"exec": {"command": command}}},
        "bot": {**bot, "enabled": True},
    }
    selector = {"matchLabels": labels, "matchExpressions": [{"key": "id", "operator": "In", "values": [number]}]}
    return {
        layout: layouts[layout],
        "command": command,
        "image": {"tag": text(20270102), "pullSecrets": [{"name": number}]},
        "settings": {"DISCORD_INTENTS": number, "APOLO_BACKLOG_SIZE": text(2**25)},
        "resources": {"limits": {"memory": 2**32}},
        "storage": {"size": text(2**33), "className": "1"},
        "secrets": {"discord": "1", "authority": "2", "tokens": "3"},
        "priorityClassName": "1",
        "nodeSelector": labels,
        "podAnnotations": labels,
        "tolerations": [{"key": "id", "value": number, "effect": "NoExecute", "tolerationSeconds": INTENTS}],
        "networkPolicy": {"gatewayClients": [{"podSelector": selector}]},
        "ingress": {"enabled": True, "annotations": labels, "controllerNamespace": "1"},
        "autoscaling": {"enabled": True, "shardsPerNode": INTENTS},
        "monitoring": {"podMonitor": True, "labels": labels},
    }


def other_than_quoted(render: Callable[[Object], str], layout: str) -> Iterator[str]:
    """Numbers must give the same manifests as their digits in quotes do."""
    try:
        plain, quoted = (render(values_of(layout, text)) for text in (lambda it: it, str))
    except kustomize.Failed as failure:
        yield str(failure)
        return
    yield from (f"it has an exponent: {line.strip()}" for line in plain.splitlines() if "e+" in line)
    yield from schemas.broken(Manifests(plain))
    if plain != quoted:
        yield from list(differences(Manifests(plain), Manifests(quoted))) or ["labels or annotations differ"]


def other_id(render: Callable[[Object], str], given: int | str) -> Iterator[str]:
    found = Manifests(render({"settings": {"OWNER": given}})).settings()["OWNER"]
    if found != str(given):
        yield f"it has become {found!r}"


def from_file(helm: str, chart: Path, values: Object) -> str:
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        json.dump(values, file)
        file.flush()
        return kustomize.run(helm, "template", "apolo", chart, "--values", file.name)


def from_json(helm: str, chart: Path, values: Object) -> str:
    options = [f"--set-json={key}={json.dumps(value)}" for key, value in values.items()]
    return kustomize.run(helm, "template", "apolo", chart, *options)


def from_set(helm: str, chart: Path, values: Object) -> str:
    return kustomize.run(helm, "template", "apolo", chart, *set_options(values))


def from_release(helm: str, chart: Path, values: Object) -> str:
    """Upgrades a release that was installed with --set. Helm reads it from a Secret, as it does in a cluster."""

    def release_after(command: str, *options: str, stored: Object | None = None) -> Object:
        with api.serving(stored) as server:
            return json.loads(kustomize.run(helm, command, "apolo", chart, "--output=json", *server, *options))

    release = release_after("install", *set_options(values))
    release["info"]["status"] = "deployed"
    encoded = base64.b64encode(base64.b64encode(gzip.compress(json.dumps(release).encode()))).decode()
    metadata = {"name": "sh.helm.release.v1.apolo.v1", "namespace": "default"}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"release": encoded}}
    return release_after("upgrade", "--reuse-values", stored=secret)["manifest"]


def set_options(value: Any, path: str = "") -> Iterator[str]:
    if isinstance(value, dict):
        for key, inner in value.items():
            escaped = key.replace(".", r"\.")
            yield from set_options(inner, f"{path}.{escaped}" if path else escaped)
    elif isinstance(value, list):
        for index, inner in enumerate(value):
            yield from set_options(inner, f"{path}[{index}]")
    else:
        yield f"--set-string={path}={value}" if isinstance(value, str) else f"--set={path}={json.dumps(value)}"
