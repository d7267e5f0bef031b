"""Finds what an import would lose, and what the target does not support. Changes neither side."""

import re
from fnmatch import fnmatchcase

import engine
from documents import search_shard, url
from import_catalog import (
    DATA_KINDS,
    INCLUDED,
    TEMPLATE_KINDS,
    index_names,
    list_objects,
    template_content,
    without_type,
)
from import_target import TEMPLATE_PREFIX, TOP_PRIORITY, copies
from member import COPIES, Busy, Refused, call
from sdk import env, members, request

OPTIONS = request().get("params", {}).get("options") or {}
ASSUMES_UNRESTRICTED = OPTIONS.get("assumeUnrestrictedUser") == "true"
# Anything else could be read as an API path, a wildcard, a list, date math or a remote index.
INDEX_NAME = re.compile(r"(?![-_+]|\.\.?$)[^*,<:/]+")
DEFINITION_NAME = re.compile(r"(?!_(simulate|all)|\.\.?$)[^*,]+")
PIPELINE_SETTINGS = {
    "index.default_pipeline": "ingest/pipeline",
    "index.final_pipeline": "ingest/pipeline",
    "index.search.default_pipeline": "search/pipeline",
}


def require(condition, problem):
    if not condition:
        raise Refused(problem)


def check_version(source):
    """Not every distribution serves `GET /`."""
    for node in source.call("GET", "/_nodes?filter_path=nodes.*.version")["nodes"].values():
        require(
            node["version"].startswith(("1.", "2.", "7.", "8.")),
            f"the source has version {node['version']}, but must run Elasticsearch 7 or 8, or "
            "OpenSearch 1 or 2",
        )


def read_index_privileges(source):
    """Returns the user's privileges, or None if the source lacks Elasticsearch's security."""
    try:
        return source.call("GET", "/_security/user/_privileges")["indices"]
    except Busy:
        raise
    except Refused:
        return None


def probe_update(source, index):
    """Returns the error for an update that cannot succeed, because an index is not an alias."""
    try:
        source.call("POST", f"{url(index)}/_update/0?require_alias=true", {"doc": {}})
    except Refused as error:
        return str(error)
    return "the source has ignored require_alias"


def field_types(mapping, prefix=""):
    types = {}
    for name, field in mapping.get("properties", {}).items():
        types |= {prefix + name: field.get("type")} | field_types(field, f"{prefix}{name}.")
    return types


class Preflight:
    def __init__(self, catalog, target):
        self.catalog, self.source, self.target = catalog, catalog.source, target
        self.existing = list_objects(target).keys() - target.created()
        self.available = self.existing | catalog.selected.keys()
        self.blockers, self.read_only, self.total_bytes = [], [], 0
        self.privileges, self.unverified = read_index_privileges(self.source), []
        for (kind, name), body in catalog.selected.items():
            try:
                self.check_object(kind, name, body)
            except Refused as error:
                remedy = f"To omit it, add -{name} to the Secret's key `database`"
                self.blockers.append(f"{kind} {name}: {error}. {remedy}")
        self.check_user()
        self.check_selection()
        self.check_space()

    def warnings(self):
        warnings = [
            "Users, roles, cluster settings, snapshot repositories and lifecycle policies (ILM, "
            "ISM) are not imported. Imported indices neither roll over nor expire.",
            "Indices and templates get the Database's replica count and durability level, and "
            "lose their shard allocation rules.",
            "The cutover refreshes the source's indices, which makes all documents searchable.",
        ]
        if self.unverified and ASSUMES_UNRESTRICTED:
            warnings.append(
                "If the user's roles at the source mask or hide fields, their values are lost. "
                "This is not checked, because assumeUnrestrictedUser is set."
            )
        for reason, names in self.catalog.omitted.items():
            warnings.append(f"{len(names)} {reason} are not imported: {', '.join(names)}")
        if self.read_only:
            warnings.append(f"These indices keep their write block: {', '.join(self.read_only)}")
        return warnings

    def check_user(self):
        for it in self.privileges or []:
            if it.get("field_security") or it.get("query"):
                self.blockers.append(
                    "the source's user has field-level or document-level security on "
                    f"{', '.join(it['names'])}. Use an unrestricted user"
                )
        if self.unverified and not ASSUMES_UNRESTRICTED:
            self.blockers.append(
                "cannot check whether the source masks or hides fields. Grant the user "
                "indices:data/write/update, or check its roles and set the Secret's key "
                f"assumeUnrestrictedUser to true. The error was: {self.unverified[0]}"
            )

    def check_restrictions(self, name):
        """OpenSearch's security plugin does not reveal a user's roles, but it rejects the updates
        of a restricted user before the server looks at them."""
        error = probe_update(self.source, name)
        require(
            "not supported when FLS or DLS" not in error,
            "the source applies field masking, or document-level or field-level security, to it. "
            "Use an unrestricted user",
        )
        if "request flag is [true]" not in error:
            self.unverified.append(error)

    def check_selection(self):
        for pattern in INCLUDED:
            names = (name for _, name, _ in self.catalog.objects(*DATA_KINDS))
            if not any(fnmatchcase(it, pattern) for it in names):
                why = f"{pattern} in the Secret's key `database` matches no index or data stream"
                self.blockers.append(f"{why}. Correct or remove it")

    def check_space(self):
        volume = int(env.get("DB_VOLUME_BYTES_DATA") or 0)
        needed = self.total_bytes * copies() // len(members("data")) * 5 // 4  # room for merges
        if 0 < volume < needed:
            self.blockers.append(f"each member needs {needed >> 20}Mi. Raise spec.storage.size")

    def check_object(self, kind, name, body):
        is_valid = (INDEX_NAME if kind in DATA_KINDS else DEFINITION_NAME).fullmatch(name)
        require(is_valid and not name.startswith(TEMPLATE_PREFIX), "its name is not allowed")
        if kind == "data_stream":
            self.check_stream(name, body)
        elif kind in TEMPLATE_KINDS:
            self.check_template(kind, body)
        elif kind == "scripts":
            languages = call("/_script_language", seconds=60)["language_contexts"]  # not for `app`
            language = body["script"]["lang"]
            is_known = any(it["language"] == language for it in languages)
            require(is_known, f"the Database's image lacks the language {language}")
        elif kind == "ingest/pipeline":
            [node] = self.target.call("GET", "/_nodes/_local/ingest")["nodes"].values()
            known = {it["type"] for it in node["ingest"]["processors"]}
            missing = sorted(set().union(*body.get("processors", [])) - known)
            require(not missing, f"the Database's image lacks the processors {missing}")
        elif kind == "search/pipeline":
            require(engine.NAME == "opensearch", "only OpenSearch has search pipelines")
        for index in index_names(kind, name, body):
            self.check_index(index)
        require((kind, name) not in self.existing, "it already exists in the Database")

    def check_stream(self, name, body):
        remedy = "Reindex it into a regular index"
        require(engine.CAN_IMPORT_DATA_STREAMS, f"this image cannot import data streams. {remedy}")
        for key in "has_alias", "allow_custom_routing", "failure_indices":
            features = "aliases, custom routing or a failure store"
            require(not body.get(key), f"data streams cannot have {features}. {remedy}")
        templates = [it for *_, it in self.catalog.objects("index_template") if "data_stream" in it]
        require(
            any(fnmatchcase(name, pattern) for it in templates for pattern in it["index_patterns"]),
            "its index template is not imported. Create a template for it at the source",
        )

    def check_template(self, kind, body):
        components = [it for it in body.get("composed_of", []) if it != COPIES]
        for name in components:
            is_optional = name in body.get("ignore_missing_component_templates", [])
            is_available = ("component_template", name) in self.available
            require(is_optional or is_available, f"its component {name} is not imported")
        content = template_content(kind, body)
        settings = content.get("settings", {})
        self.check_references(settings)
        # Only `compare` can validate a template that may depend on another one's mappings.
        if not components and "index.sort.field" not in settings:
            self.simulate({"settings": settings, "mappings": content.get("mappings", {})})

    def check_index(self, name):
        require(self.catalog.all["index", name]["state"] == "open", "it is closed. Open it")
        if self.privileges is None:
            self.check_restrictions(name)
        # Field-level security does not filter the cluster state.
        state = self.source.metadata("indices.*.mappings", name).get("indices", {}).get(name, {})
        fields = field_types(without_type(state.get("mappings", {})))
        index = self.catalog.index(name)
        settings, mappings = index.settings, index.definition["mappings"]
        require(
            fields.keys() <= field_types(mappings).keys(),
            "field-level security hides some of its fields. Use an unrestricted user",
        )
        stored = mappings.get("_source", {})
        mode = settings.get("index.mapping.source.mode", stored.get("mode", "")).lower()
        is_filtered = stored.get("includes") or stored.get("excludes")
        require(
            stored.get("enabled", True) and mode != "disabled" and not is_filtered,
            "it does not store its complete _source, so it must be rebuilt from the original data",
        )
        require("semantic_text" not in fields.values(), "semantic_text fields cannot be imported")
        require(settings.get("index.mode") != "time_series", "time series cannot be imported")
        search_shard(self.source, name, settings, 0, {"ids": {"values": ["0"]}}, 1)
        if "index.refresh_interval" not in settings:  # then a refresh has no visible effect
            self.source.call("POST", f"{url(name)}/_refresh")
        self.check_references(settings)
        self.simulate(index.definition)
        self.total_bytes += index.bytes
        if "true" in (settings.get("index.blocks.write"), settings.get("index.blocks.read_only")):
            self.read_only.append(name)

    def check_references(self, settings):
        for key, value in settings.items():
            require(not key.endswith(".synonyms_set"), "synonym sets are not imported. Use a file")
            if key in PIPELINE_SETTINGS:
                pipeline = PIPELINE_SETTINGS[key], str(value)
                is_lost = pipeline in self.catalog.all and pipeline not in self.available
                require(not is_lost, f"its pipeline {value} is not imported")

    def simulate(self, definition):
        template = {"index_patterns": [TEMPLATE_PREFIX + "check"], "priority": TOP_PRIORITY}
        self.target.call("POST", "/_index_template/_simulate", template | {"template": definition})
