"""The rules for upgrades from release 0.2.0, which exits on a directive that it does not know."""

import json

import yaml  # type: ignore[import-untyped]

from chartlib.tools import CHART, Json, run

# The directives that 0.2.0 does not know, with their defaults and with other values.
DEFAULTS: Json = {"gateway-cluster-commands": True, "gateway-outage-timeout": 0, "gateway-split-transactions": "no"}
OPTED_IN: Json = {"gateway-cluster-commands": False, "gateway-outage-timeout": 500, "gateway-split-transactions": "yes"}


def render(values: Json, config: Json, *flags: str) -> Json:
    """The objects by kind and name, with further directives. The Secret is left out, because it is random."""
    values = values | {"config": values.get("config", {}) | config}
    text = run("helm", "template", "redpoll", CHART, "--values", "-", *flags, stdin=json.dumps(values))
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in yaml.safe_load_all(text) if it["kind"] != "Secret"}


def recent_directives(objects: Json) -> list[str]:
    return [name for name in DEFAULTS if name in json.dumps(objects)]


def take_pod_template(objects: Json) -> Json:
    template: Json = objects["StatefulSet/redpoll"]["spec"].pop("template")
    return template


def check_upgrades(variants: list[Json]) -> None:
    for values in variants:
        # GitOps tools render an upgrade as an installation.
        existing = render(values, {})
        assert not recent_directives(existing), f"set without opting in: {recent_directives(existing)}"
        assert render(values, {}, "--is-upgrade") == existing, "an upgrade differs from an installation"
        assert render(values, DEFAULTS, "--is-upgrade") == existing, "0.2.0 does not start after opting out"

        # An old pod keeps its template, but reads the other objects again when it restarts.
        opted_in = render(values, OPTED_IN, "--is-upgrade")
        assert recent_directives(take_pod_template(opted_in)) == list(OPTED_IN), "the pod template lacks a directive"
        take_pod_template(existing)
        assert opted_in == existing, "opting in changes more than the pod template"
