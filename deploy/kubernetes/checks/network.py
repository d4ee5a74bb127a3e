"""Which connections the NetworkPolicies of one namespace allow, decided as Kubernetes does."""

import ipaddress

from .manifests import Manifests, Object

# One end of a connection: the labels of a pod in the namespace, or an address outside of the cluster.
End = dict[str, str] | str


def connects(m: Manifests, source: End, target: End, port: int, protocol: str = "TCP") -> bool:
    """Whether the policies of both ends allow the connection."""
    return allows(m, source, "Egress", target, port, protocol) and allows(m, target, "Ingress", source, port, protocol)


def allows(m: Manifests, own: End, direction: str, other: End, port: int, protocol: str) -> bool:
    """A pod that no policy selects for a direction is open in it."""
    if isinstance(own, str):
        return True
    policies = [it["spec"] for it in policies_of(m, own) if direction in it["spec"]["policyTypes"]]
    side = "from" if direction == "Ingress" else "to"
    return not policies or any(
        opens(opening, port, protocol) and (not opening.get(side) or any(is_peer(it, other) for it in opening[side]))
        for policy in policies
        for opening in policy.get(direction.lower(), [])
    )


def policies_of(m: Manifests, labels: dict[str, str]) -> list[Object]:
    return [it for it in m.of("NetworkPolicy") if matches(it["spec"]["podSelector"], labels)]


def opens(opening: Object, port: int, protocol: str) -> bool:
    """Whether a rule of a policy includes this port."""
    return not opening.get("ports") or any(
        it.get("protocol", "TCP") == protocol and it.get("port", 0) <= port <= it.get("endPort", it.get("port", 65535))
        for it in opening["ports"]
    )


def is_peer(peer: Object, end: End) -> bool:
    if isinstance(end, dict):
        # A namespace selector that names a namespace means another one.
        return "ipBlock" not in peer and not peer.get("namespaceSelector") and matches(peer.get("podSelector", {}), end)
    if "ipBlock" not in peer:
        return False
    block = peer["ipBlock"]
    inside = [ipaddress.ip_address(end) in ipaddress.ip_network(it) for it in (block["cidr"], *block.get("except", []))]
    return inside[0] and not any(inside[1:])


def matches(selector: Object, labels: dict[str, str]) -> bool:
    """Whether a label selector selects a pod. An empty one selects all. `In` is the only operator in use."""
    expressions = selector.get("matchExpressions", [])
    assert all(it["operator"] == "In" for it in expressions), expressions
    return selector.get("matchLabels", {}).items() <= labels.items() and all(
        labels.get(it["key"]) in it["values"] for it in expressions
    )
