"""Generates the Helm, settings and metrics references, the engine matrix and the console's remedies.

With UPDATE_GENERATED set, writes the files. Otherwise, fails if a file is stale.
"""

import json
import os
import re
import sys
from fnmatch import fnmatch
from pathlib import Path

import markdown
import yaml

VALUES = "deploy/chart/values.yaml"
ALERTS = "deploy/chart/alerts.yaml"
METRICS = "docs/reference/metrics.yaml"
NAMES = "docs/engines/names.yaml"
# The troubleshooting pages about Databases. For a reason on several, the first one counts.
DATABASE_PAGES = [
    "database-unavailable.md",
    "member-not-ready.md",
    "volumes.md",
    "spec-refused.md",
    "change-stuck.md",
    "backup-and-restore.md",
    "tls-and-secrets.md",
    "rejected-writes.md",
    "external-access.md",
]
LINK_PAGES = ["replication.md"]

UNITS = {
    "bytes": {"Gi": 2**30, "Mi": 2**20, "Ki": 2**10},
    "duration": {"d": 86_400_000, "h": 3_600_000, "min": 60_000, "s": 1000, "ms": 1},
}
FAILOVER = {"agent": "Backlot", "engine": "Native", "none": "Leaderless"}

HELM_INTRODUCTION = """\
These values configure the Backlot Helm chart. Pass them to `helm install` or `helm upgrade` with
`--values` or `--set`, as in the [installation guide](../install.md)."""

SETTINGS_INTRODUCTION = """\
Set these configuration parameters as strings in `spec.config` of a Database. The list applies to
the images for [{name}](../../engines/{engine}.md). For the version in your cluster, run
`kubectl backlot explain {engine}`.

A **live** setting changes without a restart. A **restart** setting causes a rolling restart. An
**immutable** setting can be set only when the Database is created. A **native** value is passed to
the engine unchanged, in its own syntax and units. For other values, sizes such as `64MB` and `64Mi`
use binary units, and durations need a unit: `ms`, `s`, `min`, `h` or `d`."""

METRICS_INTRODUCTION = """\
Backlot exports these Prometheus metrics. The [Helm values](helm-values.md#metrics)
`metrics.enabled` and `alerts.enabled` install the PodMonitors and the alerting rules."""


def read(path):
    return Path(path).read_text(encoding="utf-8")


def load(path):
    return yaml.safe_load(read(path))


def code(value):
    return f"`{value if value and isinstance(value, str) else json.dumps(value)}`"


def table(header, rows):
    def line(cells):
        return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |"

    return "\n".join([line(header), "|---" * len(header) + "|", *map(line, rows)])


def page(title, source, blocks):
    notice = f"<!-- Generated from {source} by `make generate`. Do not edit. -->"
    return "\n\n".join([f"# {title}", notice, *blocks]) + "\n"


def helm_rows(mapping, values, lines, prefix=""):
    """Yields the name, default and comment of each key. A group of values has no default."""
    for key, node in mapping.value:
        name = prefix + key.value
        comment = []
        for line in reversed(lines[: key.start_mark.line]):
            if not line.lstrip().startswith("#"):
                break
            comment.insert(0, line.lstrip("# "))
        if not comment:
            sys.exit(f"{VALUES}: add a comment above {name}")
        is_group = isinstance(node, yaml.MappingNode) and not node.flow_style
        yield code(name), "" if is_group else code(values[key.value]), " ".join(comment)
        if is_group:
            yield from helm_rows(node, values[key.value], lines, f"{name}.")


def helm_page():
    text = read(VALUES)
    general = []
    group = []
    sections = [("General", "Top-level values of the chart.", general)]
    for row in helm_rows(yaml.compose(text), load(VALUES), text.splitlines()):
        name, default, comment = row
        if "." in name:
            group.append(row)
        elif default:
            general.append(row)
        else:
            group = []
            sections.append((name, comment, group))
    blocks = [HELM_INTRODUCTION]
    for title, comment, rows in sections:
        blocks += [f"## {title}", comment, table(["Value", "Default", "Description"], rows)]
    return page("Helm values", VALUES, blocks)


def with_unit(number, setting_type):
    for unit, size in UNITS.get(setting_type, {}).items():
        if number and number % size == 0:
            return f"{number // size}{unit}"
    return str(number)


def allowed_values(setting):
    if "enum" in setting:
        return ", ".join(map(code, setting["enum"]))
    parts = [setting["type"]]
    for limit, sign in (("minimum", "≥"), ("maximum", "≤")):
        if limit in setting:
            parts.append(f"{sign} {with_unit(setting[limit], setting['type'])}")
    if "minimumAboveMembers" in setting:
        parts.append(f"≥ members + {setting['minimumAboveMembers']}")
    return ", ".join(parts)


def settings_table(settings):
    rows = [
        [
            code(name),
            allowed_values(setting),
            code(setting["default"]) if "default" in setting else "–",
            setting.get("apply", "restart"),
            re.sub(r"\*", r"\\*", setting.get("description", "")).replace("<", "&lt;").strip(),
        ]
        for name, setting in sorted(settings.items())
    ]
    return table(["Setting", "Values", "Default", "Change", "Description"], rows)


def pass_through_blocks(rules):
    blocks = ["Every other setting is passed to the engine unchanged, except the following."]
    for field, title in (
        ("reserved", "Managed by Backlot"),
        ("restricted", "Only if the DatabaseClass allows them"),
        ("fileSettings", "Only with the path of a file from `spec.files`"),
    ):
        if keys := rules.get(field):
            blocks.append(f"**{title}:** {', '.join(map(code, keys))}")
    return blocks


def settings_page(engine):
    blocks = [SETTINGS_INTRODUCTION.format(**engine), settings_table(engine.get("config", {}))]
    if rules := engine.get("passThrough"):
        blocks += ["## Other settings", *pass_through_blocks(rules)]
    for object_type, definition in engine.get("objects", {}).items():
        if settings := definition.get("config"):
            rows = [
                [code(name), allowed_values(setting), setting.get("description", "").strip()]
                for name, setting in sorted(settings.items())
            ]
            blocks.append(f"## DatabaseObject type `{object_type}`")
            blocks.append(table(["Setting", "Values", "Description"], rows))
            if rules := definition.get("passThrough"):
                blocks += pass_through_blocks(rules)
    return page(f"{engine['name']} settings", engine["source"], blocks)


def check_metric_names(component):
    """Fails unless the catalog lists the same metrics as the component's source file."""
    source = read(component["source"]).split("#[cfg(test)]")[0]
    # A metric is a name followed by its help text. A format placeholder matches any text.
    patterns = [
        component["prefix"] + re.sub(r"{\w+}", "*", name).removesuffix("_total")
        for name in re.findall(r'"([a-z_{}]+)"\)?,\s*"[A-Z0-9]', source)
    ]
    names = [name.removesuffix("_total") for name in component["metrics"]]
    missing = [pattern for pattern in patterns if not any(fnmatch(name, pattern) for name in names)]
    unknown = [name for name in names if not any(fnmatch(name, pattern) for pattern in patterns)]
    if missing or unknown:
        sys.exit(f"{METRICS} differs from {component['source']}: add {missing}, remove {unknown}")


def metrics_page():
    blocks = [METRICS_INTRODUCTION]
    for component in load(METRICS):
        check_metric_names(component)
        rows = [
            [
                code(name),
                metric.get("type", "counter" if name.endswith("_total") else "gauge"),
                ", ".join(map(code, metric.get("labels", []))),
                metric["description"],
            ]
            for name, metric in component["metrics"].items()
        ]
        blocks += [f"## {component['title']}", component["description"].strip()]
        blocks.append(table(["Metric", "Type", "Labels", "Description"], rows))
    blocks += ["## Alerts", f"The [rule file](../../{ALERTS}) also works without the chart."]
    for group in load(ALERTS)["groups"]:
        for rule in group["rules"]:
            summary = re.sub(r"{{ \$labels\.(\w+) }}", r"`<\1>`", rule["annotations"]["summary"])
            delay = f"after {rule['for']}" if "for" in rule else "immediately"
            blocks += [
                f"### {rule['alert']}",
                f"{summary}\nSeverity: {rule['labels']['severity']}. Fires {delay}.",
                f"```promql\n{rule['expr']}\n```",
            ]
    return page("Metrics and alerts", f"{METRICS} and {ALERTS}", blocks)


def load_engines():
    """Returns each manifest, together with the engine's display name and version table."""
    names = load(NAMES)
    sources = {path.parts[1]: path for path in Path("images").glob("*/db/manifest.yaml")}
    if difference := sources.keys() ^ names.keys():
        sys.exit(f"{NAMES} must have one entry for each image; check {sorted(difference)}")
    return [
        {
            **load(sources[key]),
            "engine": key,
            "name": name,
            "source": sources[key],
            "versions": load(f"images/{key}/versions.yaml"),
        }
        for key, name in names.items()
    ]


def features(engine, docs):
    backup = engine.get("backup", {})
    supported = {
        "Backup": backup.get("methods"),
        "PITR": backup.get("spool"),
        "Volume snapshots": backup.get("volumeSnapshots"),
        "TLS": "tls" in engine,
        "Accounts": "accounts" in engine,
    }
    topologies = [name.title() for name in engine.get("links", {}) if name != "instead"]
    return {
        "Engine": f"[{engine['name']}]({docs}engines/{engine['engine']}.md)",
        "Versions": ", ".join(row["version"] for row in engine["versions"]),
        "Tier": engine["versions"][-1]["tier"],
        "Failover": FAILOVER[engine.get("elections", "engine")],
        **{feature: "✓" if value else "–" for feature, value in supported.items()},
        **({"Backup": "Partial"} if "excludes" in backup.get("methods", [{}])[0] else {}),
        "Cross-cluster": ", ".join(topologies) or "–",
    }


def with_matrix(path, engines, docs):
    """Returns the file with a current engine matrix. `docs` is its relative path to docs/."""
    start, end = "<!-- generated: engines (make generate) -->", "<!-- end generated -->"
    before, rest = read(path).split(start)
    _, after = rest.split(end)
    rows = [features(engine, docs) for engine in engines]
    matrix = table(rows[0].keys(), [row.values() for row in rows])
    return f"{before}{start}\n\n{matrix}\n\n{end}{after}"


def remedy_html(text, page):
    """Converts a table cell of a troubleshooting page to HTML with links that start at `DOCS`."""
    if re.search(r"see (above|below)", text, re.IGNORECASE):
        sys.exit(f"docs/troubleshooting/{page}: the console shows this remedy alone: {text}")

    def absolute(link):
        target = page + link[1] if link[1].startswith("#") else link[1]
        return f"](DOCS/{os.path.normpath(f'troubleshooting/{target}')})"

    html = markdown.markdown(re.sub(r"\]\((?!http)([^)]+)\)", absolute, text))
    return html.removeprefix("<p>").removesuffix("</p>")


def remedies_of(pages):
    """Returns the action for each reason in the tables of these pages, as the lines of a JSON map."""
    found = {}
    for name in pages:
        for line in read(f"docs/troubleshooting/{name}").splitlines():
            row = re.fullmatch(r"\| ((?:`[A-Z]\w+`(?:, )?)+) \|.*\| (.+) \|", line)
            if row:
                action = remedy_html(row[2], name)
                for reason in re.findall(r"\w+", row[1]):
                    found.setdefault(reason, {"action": action, "page": name})
    return ",\n".join(f"    {json.dumps(key)}: {json.dumps(found[key])}" for key in sorted(found))


def remedies():
    """Returns the remedies of Databases and of links, as JSON for the console."""
    subjects = {"Database": DATABASE_PAGES, "Link": LINK_PAGES}
    maps = [f'  "{subject}": {{\n{remedies_of(pages)}\n  }}' for subject, pages in subjects.items()]
    return "{\n" + ",\n".join(maps) + "\n}\n"


def main():
    engines = load_engines()
    reference = Path("docs/reference")
    files = {
        Path("README.md"): with_matrix("README.md", engines, "docs/"),
        Path("docs/index.md"): with_matrix("docs/index.md", engines, ""),
        reference / "helm-values.md": helm_page(),
        reference / "metrics.md": metrics_page(),
        Path("crates/console/src/remedies.json"): remedies(),
    }
    for engine in engines:
        files[reference / f"settings/{engine['engine']}.md"] = settings_page(engine)
    stale = [path for path, text in files.items() if not path.exists() or read(path) != text]
    obsolete = [path for path in reference.glob("settings/*.md") if path not in files]
    if "UPDATE_GENERATED" in os.environ:
        for path in stale:
            path.parent.mkdir(exist_ok=True)
            path.write_text(files[path], encoding="utf-8")
        for path in obsolete:
            path.unlink()
    elif stale or obsolete:
        sys.exit(f"Stale files: {', '.join(map(str, stale + obsolete))}. Run `make generate`.")


if __name__ == "__main__":
    main()
