"""Creates the source's objects in the target, and copies and verifies their documents."""

import json
import re
from pathlib import Path

import documents
from documents import url
from import_catalog import CODE_KINDS, TEMPLATE_KINDS, index_names
from import_client import positions
from import_target import TEMPLATE_PREFIX, TOP_PRIORITY, copies, path_of
from member import Refused
from sdk import env

# Applied after the documents, which they would reject or transform a second time.
DEFERRED = re.compile(r"index\.(blocks\.|(default|final|search\.default)_pipeline)")


class Copy:
    def __init__(self, catalog, target, total_bytes, with_documents):
        self.catalog, self.source, self.target = catalog, catalog.source, target
        self.total_bytes, self.with_documents = total_bytes, with_documents
        self.done_bytes, self.deferred = 0, {}

    def run(self):
        streams = self.catalog.objects("data_stream")
        temporary = [("index_template", TEMPLATE_PREFIX + name) for _, name, _ in streams]
        objects = [list(key) for key in (*self.catalog.selected, *temporary)]
        self.target.write_record(objects=objects or None)
        self.copy_definitions(CODE_KINDS)
        for _, name, _ in self.catalog.objects("index"):
            index = self.refresh(name)
            self.target.call("PUT", url(name), self.initial_definition(index, name))
            self.copy_documents(index, name)
        for _, name, body in streams:
            self.copy_stream(name, body)
        self.copy_definitions(TEMPLATE_KINDS)  # last, or they would apply to the imported indices
        for key in temporary:  # a template that matches a data stream cannot be deleted
            unused = {"index_patterns": [TEMPLATE_PREFIX], "priority": TOP_PRIORITY}
            self.target.call("PUT", path_of(*key), unused)
            self.target.call("DELETE", path_of(*key))
        for name, settings in self.deferred.items():
            self.target.call("PUT", f"{url(name)}/_settings", settings)

    def copy_definitions(self, kinds):
        for kind, name, body in self.catalog.objects(*kinds):
            self.target.call("PUT", path_of(kind, name), body)

    def refresh(self, name):
        """Returns a source index in which all acknowledged writes are searchable."""
        self.source.call("POST", f"{url(name)}/_refresh")
        return self.catalog.index(name)

    def initial_definition(self, index, name):
        """Sets the defaults itself, because no template covers hidden indices and data streams."""
        required = min(copies(), 2) if env["DB_DURABILITY"] == "Quorum" else 1
        settings = {
            "index.number_of_replicas": copies() - 1,
            "index.write.wait_for_active_shards": required,
            "index.unassigned.node_left.delayed_timeout": "3m",
        }
        for key, value in index.definition["settings"].items():
            if DEFERRED.match(key):
                self.deferred.setdefault(name, {})[key] = value
            else:
                settings[key] = value
        return index.definition | {"settings": settings}

    def copy_stream(self, stream, body):
        """Backing indices can only be created from a template, and are numbered by rollover."""
        for number, original in enumerate(index_names("data_stream", stream, body), 1):
            index, name = self.refresh(original), f".ds-{stream}-{number:06}"
            template = {
                "index_patterns": [stream],
                "priority": TOP_PRIORITY,
                "data_stream": {"timestamp_field": body["timestamp_field"]},
                "template": self.initial_definition(index, name),
            }
            self.target.call("PUT", path_of("index_template", TEMPLATE_PREFIX + stream), template)
            if number == 1:
                self.target.call("PUT", path_of("data_stream", stream))
            else:
                self.target.call("POST", f"{url(stream)}/_rollover")
            self.copy_documents(index, name, stream)

    def copy_documents(self, index, name, stream=None):
        if not self.with_documents:
            return
        count = checksum = 0
        for page in documents.scan(self.source, index.name, index.settings, index.positions):
            if stream:
                page = [it._replace(version=1) for it in page]
            documents.write(self.target, stream or name, page, bool(stream))
            count += len(page)
            checksum += sum(it.checksum() for it in page)
            self.report(
                f"copying {name}", index.bytes * count // max(count, index.lucene_documents)
            )
        self.done_bytes += index.bytes
        self.report(f"verifying {name}")
        self.verify(index, name, count, checksum)

    def verify(self, index, name, count, checksum):
        self.target.call("POST", f"{url(name)}/_refresh")
        primaries = self.target.primaries(name, index.shards)
        expected = documents.count(self.source, index.name, index.settings)
        # The statistics include the documents that document-level security hides.
        stored = sum(it["docs"]["count"] for it in primaries)
        if count != expected or stored < index.lucene_documents:
            raise Refused(
                f"the {count} documents copied from index {index.name} do not match its count. "
                "Stop all writes, and use a user without document-level security"
            )
        settings = self.target.call("GET", f"{url(name)}/_settings?flat_settings=true")[name]
        pages = documents.scan(self.target, name, settings["settings"], positions(primaries))
        if sum(it.checksum() for page in pages for it in page) != checksum:
            why = f"the checksum of index {name} differs from the source's"
            raise Refused(f"{why}. Stop all writes, and repeat the cutover")

    def report(self, message, index_bytes=0):
        done_bytes = min(self.done_bytes + index_bytes, self.total_bytes)
        output = {"message": message, "doneBytes": done_bytes, "totalBytes": self.total_bytes}
        Path(env["DB_PARAM_PROGRESS_FILE"]).write_text(json.dumps(output))
