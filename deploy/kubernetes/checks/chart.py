"""The chart: rendered by helm, held against the same schemas and rules, and the same as the overlays."""

import re
import shutil
import tempfile
import tomllib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import yaml

from . import api, kustomize, rules_bot
from .manifests import Loader, Manifests, Object, title

Held = Callable[[Callable[[], str]], Iterator[str]]

APP = ["--set", "app.enabled=true,app.image=your-bot:1.0.0"]
HOSTED = ["--set", "hosted.image=your-bot:1.0.0,hosted.command={npm,start}"]
SIDECAR = ["--set", "bot.enabled=true,bot.image=your-bot:1.0.0"]
SPARES = ["--set", "settings.APOLO_SPARES=on,app.replicas=2"]
START_FIRST = ["--set", "deployOrder=start-first"]
PROBE = ["--set", "app.readinessProbe.httpGet.port=8080"]
PRODUCTION = [
    *["--set", "replicas=5,expect=5,settings.APOLO_VOTERS=5,oneNodePerMachine=true"],
    *["--set-string", "resources.requests.cpu=1,resources.requests.memory=1Gi,resources.limits.memory=2Gi"],
]

# The overlays that the chart must equal, with the values for each.
SAME = {
    "base": [],
    "overlays/hosted": HOSTED,
    "checks/web": [*HOSTED, "--set", "hosted.webPort=3000"],
    "checks/exec": [*PRODUCTION, *APP, "--set", "app.command={npm,start}"],
    "overlays/app": [*PRODUCTION, *APP],
    "overlays/consumer": [*PRODUCTION, *SIDECAR],
    "checks/spares": [*PRODUCTION, *APP, *SPARES],
    "checks/start-first": [*PRODUCTION, *APP, *START_FIRST],
    "checks/hosted-start-first": [*HOSTED, *START_FIRST],
}

# The settings that change how a bot is treated, with the values that set them. The others must be missing.
CHOICES = ("APOLO_DEPLOY", "APOLO_BOT_MOVES", "APOLO_REPEATS", "APOLO_HOLD_COMMANDS")
CHOSEN = {
    "an app has apolo's defaults": (APP, {}),
    "a hosted bot only moves": (HOSTED, {"APOLO_BOT_MOVES": "always"}),
    "values choose the order, repeats and held commands": (
        [*APP, *START_FIRST, "--set", "repeats=true,holdCommands=2min"],
        {"APOLO_DEPLOY": "start-first", "APOLO_REPEATS": "on", "APOLO_HOLD_COMMANDS": "2min"},
    ),
    "settings do the same": (
        [*HOSTED, "--set", "settings.APOLO_BOT_MOVES=never,settings.APOLO_HOLD_COMMANDS=1min"],
        {"APOLO_BOT_MOVES": "never", "APOLO_HOLD_COMMANDS": "1min"},
    ),
}

# What helm must refuse, with a part of what it has to say.
REFUSED = {
    "more nodes than form a cluster": (["--set", "replicas=7"], "exactly `expect` nodes"),
    "an expect above 5": (["--set", "replicas=7,expect=7"], "/expect"),
    "a value that there is not": (["--set", "replica=3"], "replica"),
    "the token as a setting": (["--set", "settings.DISCORD_TOKEN=a"], "DISCORD_TOKEN"),
    "a bot without an image": (["--set", "bot.enabled=true"], "bot.image"),
    "an app without an image": (["--set", "app.enabled=true"], "app.image"),
    "an app together with sidecars": ([*APP, *SIDECAR], "exclude each other"),
    "a hosted bot without a command": (["--set", "hosted.image=your-bot:1.0.0"], "hosted.command"),
    "a hosted bot without an image": (["--set", "hosted.command={npm,start}"], "hosted.image"),
    "a hosted bot together with an app": ([*HOSTED, *APP], "run twice"),
    "two processes without spares": ([*APP, "--set", "app.replicas=2"], "APOLO_SPARES"),
    "an overlap with spares": ([*APP, *SPARES, *START_FIRST], "a spare waits"),
    "an order that there is not": (["--set", "deployOrder=auto"], "/deployOrder"),
    "a probe that a spare never passes": ([*APP, *SPARES, *PROBE], "app.readinessProbe"),
    "secrets of nothing": (["--set", "secrets.create=true"], "secrets.discordToken"),
    "the image's latest": (["--set", "image.tag=latest"], "/image/tag"),
    "a size without its unit": (["--set", "storage.size=4"], "/storage/size"),
    "a tag that may have lost a zero": (["--set-json", "image.tag=1.10"], "/image/tag"),
    "fewer than three by itself": (["--set", "autoscaling.minReplicas=1"], "/autoscaling/minReplicas"),
}

# What an upgrade makes of a set of five pods that was installed with `replicas: 3`.
UPGRADED = {
    "keeps the number of kubectl scale": ([], 5),
    "keeps the live number when an autoscaler comes": (["--set", "autoscaling.enabled=true"], 5),
    "takes a number that was changed": (["--set", "replicas=4"], 4),
}


def checks(here: Path, found: dict[str, str], held: Held) -> Iterator[tuple[str, Iterator[str] | list[str]]]:
    chart = here.parent / "helm" / "apolo"
    everything = ["--values", chart / "ci" / "everything-values.yaml"]
    app = ["--values", chart / "ci" / "app-values.yaml"]

    def render(*options: object) -> str:
        return kustomize.run(found["helm"], "template", "apolo", chart, *options)

    yield "chart: lint", linted(lambda: kustomize.run(found["helm"], "lint", "--strict", "--quiet", chart))
    yield "chart: as it is", held(render)
    yield "chart: everything", held(lambda: render(*everything))
    yield "chart: everything for an app", held(lambda: render(*app))
    yield "chart: a hosted bot with its token", held(lambda: render(*HOSTED, "--set", "hosted.token=a"))
    yield "chart: an app with a probe", held(lambda: render(*APP, *START_FIRST, *PROBE))
    yield "chart: voice for a sidecar", rules_bot.voice_ports_closed(Manifests(render(*everything)))
    yield "chart: voice for an app", rules_bot.voice_ports_closed(Manifests(render(*app)))
    for overlay, options in SAME.items():
        built = Manifests(kustomize.build(found["kubectl"], here / overlay))
        yield f"chart: the same as {overlay}", differences(Manifests(render(*options)), built)
    for name, (options, chosen) in CHOSEN.items():
        yield f"chart: {name}", other_choices(Manifests(render(*options)), chosen)
    for name, options in {"sidecars": SIDECAR, "an app": APP, "a hosted bot": HOSTED}.items():
        yield (
            f"chart: {name} with the values of an older chart",
            held(lambda options=options: with_older_values(found["helm"], chart, options)),
        )
    yield (
        "chart: the alerts of deploy/prometheus",
        other_alerts(Manifests(render(*everything)), here.parent / "prometheus" / "rules.yml"),
    )
    yield "chart: the version of Cargo.toml", other_versions(here.parent.parent, render)
    for name, (options, replicas) in UPGRADED.items():
        yield (
            f"chart: an upgrade {name}",
            other_replicas(lambda *server, options=options: render(*server, *options), replicas),
        )
    for name, (options, reason) in REFUSED.items():
        yield f"chart: refuses {name}", accepted(lambda options=options: render(*options), reason)


def other_choices(manifests: Manifests, chosen: dict[str, str]) -> Iterator[str]:
    found = {name: value for name, value in manifests.settings().items() if name in CHOICES}
    if found != chosen:
        yield f"the nodes have {found}, and should have {chosen}"


def with_older_values(helm: str, chart: Path, options: list[str]) -> str:
    """Renders the chart as `helm upgrade --reuse-values` does: with the defaults of one that had no gateway."""
    values = yaml.load((chart / "values.yaml").read_text(), Loader)
    del values["app"], values["hosted"], values["settings"]["APOLO_GATEWAY_ADDR"]
    del values["deployOrder"], values["repeats"], values["holdCommands"]
    del values["networkPolicy"]["gatewayClients"], values["networkPolicy"]["voice"]
    with tempfile.TemporaryDirectory() as directory:
        copy = shutil.copytree(chart, Path(directory) / "apolo")
        (copy / "values.yaml").write_text(yaml.safe_dump(values))
        return kustomize.run(helm, "template", "apolo", copy, *options)


def other_versions(root: Path, render: Callable[..., str]) -> Iterator[str]:
    """One number in many places is forgotten in one of them."""
    with open(root / "Cargo.toml", "rb") as file:
        version = tomllib.load(file)["workspace"]["package"]["version"]
    texts = {
        str(path): path.read_text()
        for path in (root / "deploy/kubernetes").rglob("*.yaml")
        if ".venv" not in path.parts
    }
    for name, text in {**texts, "the chart": render()}.items():
        for found in re.findall(r"\bapolo-bot:(\d[\w.-]*)", text):
            if found != version:
                yield f"{name} has apolo-bot:{found}, and Cargo.toml {version}"


def other_replicas(render: Callable[..., str], wanted: int) -> Iterator[str]:
    """Without `replicas` Kubernetes makes one pod of any number, and the quorum is gone."""
    metadata = {"name": "apolo-bot", "namespace": "default", "annotations": {"apolo/replicas": "3"}}
    found = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": {"replicas": 5}}
    with api.serving(found) as server:
        rendered = Manifests(render("--is-upgrade", *server))
    if rendered.spec.get("replicas") != wanted:
        yield f"replicas is {rendered.spec.get('replicas')}, and should be {wanted}"


def linted(lint: Callable[[], str]) -> Iterator[str]:
    try:
        lint()
    except kustomize.Failed as failure:
        yield str(failure)


def accepted(render: Callable[[], str], reason: str) -> Iterator[str]:
    try:
        render()
    except kustomize.Failed as failure:
        if reason not in str(failure):
            yield f"it is refused without a word of {reason!r}: {failure}"
        return
    yield "it is not refused"


def differences(chart: Manifests, base: Manifests) -> Iterator[str]:
    """Two descriptions of one thing part ways unless somebody compares them."""
    ours, theirs = ({title(it): bare(it) for it in manifests.objects} for manifests in (chart, base))
    for name in sorted({*ours, *theirs}):
        if ours.get(name) != theirs.get(name):
            yield f"{name}: {first_difference(ours.get(name), theirs.get(name))}"


def bare(it: Object) -> Object:
    """Without what helm adds for itself, and without the namespace."""
    it["metadata"].pop("namespace", None)
    it["metadata"]["labels"] = {"app": it["metadata"]["labels"]["app"]}
    it["metadata"].pop("annotations", None)
    template = it.get("spec", {}).get("template", {})
    template.get("metadata", {}).get("annotations", {}).pop("checksum/config", None)
    return it


def first_difference(chart: Any, base: Any, path: str = "") -> str:
    if isinstance(chart, dict) and isinstance(base, dict):
        for key in sorted({*chart, *base}):
            if chart.get(key) != base.get(key):
                return first_difference(chart.get(key), base.get(key), f"{path}.{key}")
    if isinstance(chart, list) and isinstance(base, list) and len(chart) == len(base):
        for index, (one, other) in enumerate(zip(chart, base)):
            if one != other:
                return first_difference(one, other, f"{path}[{index}]")
    return f"{path} is {chart!r} in the chart and {base!r} in the overlay"


def other_alerts(manifests: Manifests, rules: Path) -> Iterator[str]:
    [found] = manifests.of("PrometheusRule")
    if found["spec"] != yaml.load(rules.read_text(), Loader):
        yield "they are others"
