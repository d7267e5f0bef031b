#!/opt/backlot/bin/python3 -IB
"""Backup and restore through the search API. Native snapshots would need a shared volume.

A backup is a sequence of lines in load order: HEAD, records `[kind, name, body]`, and a checksum.
An `index` record is followed by its documents, each as its identity, a tab and its source.
`restore` splits the stream into files, which `found` loads and deletes one by one. Loading a file
is idempotent."""

import gzip
import json
import os
import re
import shutil
import sys
import threading
import time
from base64 import b64encode
from collections import defaultdict
from contextlib import ExitStack, closing, contextmanager, suppress
from hashlib import sha256
from http.client import HTTPConnection, HTTPException

sys.path.insert(0, "/db/lib")
import engine
from documents import NotPlainJson, parse_search, require_all_shards, routing_settings, url
from member import CHOSEN, COPIES, Busy, Denied, Refused, as_admin, dial
from sdk import done, env, fail, later, pending, run, warn

HEAD = b'["documents", "%s", 1]\n' % engine.NAME.encode()
RECEIVING, RECEIVED, PIECES = "/data/restore.new", "/data/restore.whole", "/data/restore"
ACCOUNTS, REJECTED, TEMPLATE_PREFIX = ".opendistro_security", "backlot-rejected", "backlot-restore-"
REPLICAS, WAIT = "index.number_of_replicas", "index.write.wait_for_active_shards"
SINGLE, BATCH_BYTES = {REPLICAS: "0", WAIT: "1"}, 1 << 20
DEFINITIONS = ("scripts", "ingest/pipeline", "template", "component_template", "index_template")
# Index settings that are specific to the source cluster, and those that would hinder loading.
DROPPED = re.compile(
    r"index\.(uuid|creation_date|provided_name|history\.uuid|version\.|resize\.|shrink\.|verified_"
    r"|logsdb\.(add|sort)_|blocks\.read_only_allow|routing\.allocation\.(in|exclude|require))"
)
DELAYED = re.compile(r"index\.(blocks\.|\w+_pipeline|auto_expand|routing\.|translog\.durability)")


def exchange(method, path, body=None, ignored=None, limit=None, login=None):
    """Returns the raw response body, or its first `limit` bytes. An error that contains `ignored`
    is returned as an empty object."""
    if not login:
        return as_admin(lambda it: exchange(method, path, body, ignored, limit, it))
    token = b64encode(login.encode()).decode()
    headers = {"Authorization": f"Basic {token}", "Content-Type": "application/json"}
    body = json.dumps(body) if isinstance(body, dict) else body
    try:
        with closing(HTTPConnection("localhost")) as connection:
            connection.sock = dial()
            connection.sock.settimeout(240)
            connection.request(method, path, body, headers)
            answer = connection.getresponse()
            content = answer.read(limit)
            if len(content) != limit:
                answer.read()  # raises if the response was truncated
    except HTTPException as error:
        raise ConnectionResetError(repr(error)) from error
    if answer.status < 300:
        return content
    why = f"{answer.status} {content[:400].decode(errors='replace')}"
    if answer.status == 401:
        raise Denied(why)
    if ignored and ignored in why:
        return b"{}"
    raise (Busy if answer.status == 429 or answer.status > 500 else Refused)(f"{path}: {why}")


def call_json(*request, **options):
    return require_all_shards(json.loads(exchange(*request, **options)))


def line(*record):
    return json.dumps(record).encode() + b"\n"


def data_streams(metadata):
    return metadata.get("data_stream", {}).get("data_stream", {}).values()


def list_indices():
    """Returns the cluster metadata, the indices to back up, and the indices and data streams that
    are omitted although they can contain user data, grouped by a description of the reason."""
    fields = "state system routing_num_shards settings.index.uuid settings.index.mode"
    fields += " settings.index.blocks mappings.*._source mappings.*._meta.backup"
    fields += " settings.index.mapping.source"
    fields = [f"metadata.indices.*.{field}" for field in fields.split()]
    fields = ",".join([*fields, "blocks.global,metadata.stored_scripts,metadata.data_stream"])
    state = call_json(
        "GET", f"/_cluster/state/blocks,metadata?expand_wildcards=all&filter_path={fields}"
    )
    if "1" in state.get("blocks", {}).get("global", {}):  # indices would be missing
        raise Busy("the cluster state has not been recovered from disk yet")
    metadata = {"indices": {}, **state.get("metadata", {})}
    names, omitted = [], defaultdict(set)
    streams = data_streams(metadata)
    stream_of = {it["index_name"]: stream["name"] for stream in streams for it in stream["indices"]}
    for name, index in sorted(metadata["indices"].items()):
        index["mapping"] = next(iter(index.get("mappings", {}).values()), {})
        if re.fullmatch(engine.INTERNAL_INDICES, name):
            continue
        if name in stream_of and not engine.CAN_RESTORE_DATA_STREAMS:
            omitted["data streams"].add(stream_of[name])
        elif reason := omission_reason(name, index):
            omitted[reason].add(name)
        else:
            names.append(name)
    return metadata, names, omitted


def reject_index(name, why):
    hint = 'fix the index, or exclude it with PUT _mapping {"_meta": {"backup": false}}'
    fail(22, "IndexUnfit", f"index {name} cannot be backed up because it {why}; {hint}")


def has_block(index, kind):
    return index["settings"]["index"].get("blocks", {}).get(kind) == "true"


def omission_reason(name, index):
    """Each reason becomes one warning, and the agent keeps at most eight."""
    source, settings = index["mapping"].get("_source", {}), index["settings"]["index"]
    mode = settings.get("mapping", {}).get("source", {}).get("mode", source.get("mode", ""))
    has_source = source.get("enabled") is not False and mode.lower() != "disabled"
    if index.get("system") or re.fullmatch(engine.UNFLAGGED_SYSTEM_INDICES, name):
        return "system indices"
    if index["mapping"].get("_meta", {}).get("backup") is False:
        return "indices that set _meta.backup to false"
    if index["state"] != "open":
        return "closed indices"
    if has_block(index, "read") or has_block(index, "metadata"):
        return "indices with a read or metadata block"
    if not has_source or source.get("includes") or source.get("excludes"):
        return "indices without a complete _source"
    if settings.get("mode") == "time_series":
        return "time series indices"
    return None


@contextmanager
def point_in_time(name):
    """Opens a point in time that includes all acknowledged writes. Its keep-alive is short and
    renewed in the background, so it expires soon if this process is killed."""
    call_json("POST", f"{url(name)}/_refresh")
    path = f"{url(name)}{engine.PIT_PATH}?keep_alive=2m{engine.PIT_OPTIONS}"
    id = call_json("POST", path)[engine.PIT_ID_KEY]
    search, ended = {"pit": {"id": id, "keep_alive": "2m"}, "timeout": "3m"}, threading.Event()

    def renew():
        while not ended.wait(20):
            with suppress(OSError, Refused):
                call_json("POST", "/_search", {**search, "size": 0, "track_total_hits": False})

    threading.Thread(target=renew, daemon=True).start()
    try:
        yield search
    finally:
        ended.set()
        with suppress(OSError, Refused):
            exchange("DELETE", engine.PIT_PATH, engine.close_pit_body(id))


def hits(name, content):
    """Returns a response's hits and their raw sources."""
    try:
        response, sources = parse_search(content)
    except NotPlainJson:
        reject_index(name, "has a document that is not plain JSON")
    listed = response["hits"]["hits"]
    if len(listed) != len(sources):
        reject_index(name, "does not store _source")
    return listed, sources


def documents(name, search, settings):
    """Yields documents shard by shard, ordered by _seq_no, which merges and failovers preserve.
    Sequence numbers repeat only in a shrunken index."""
    total = call_json("POST", "/_search", {**search, "size": 0, "track_total_hits": True})
    left, shards = total["hits"]["total"]["value"], int(settings["index.number_of_shards"])
    # The server holds each page in its heap, and a page cannot be limited by bytes.
    max_size = min(int(env["DB_MEMORY_BYTES"] or 0) >> 22 or 250, 1000)
    max_size, size = min(max_size, int(settings.get("index.max_result_window", max_size))), 4
    for shard in range(shards if left else 0):  # an empty index may lack a mapping to sort by
        page = {**search, "sort": ["_seq_no", "_doc"], "version": True, "track_total_hits": False}
        if shards > 1:
            page["slice"] = {"id": shard, "max": shards}
        while True:
            size = max(1, min(size, max_size))
            limit = 4 * BATCH_BYTES if size > 1 else None
            content = exchange("POST", "/_search", {**page, "size": size}, limit=limit)
            if len(content) == limit:
                size //= 8
                continue
            listed, sources = hits(name, content)
            for hit, source in zip(listed, sources):
                identity = {"_id": hit["_id"], "version": hit["_version"]}
                identity |= {"routing": hit["_routing"]} if "_routing" in hit else {}
                yield b"%s\t%s\n" % (json.dumps(identity).encode(), source)
            left -= len(listed)
            if len(listed) < size:
                break
            page["search_after"] = listed[-1]["sort"]
            size = min(size * 2, 2 * BATCH_BYTES // max(map(len, sources)))
    if left:
        raise Refused(f"index {name} returned {left} fewer documents than its document count")


def read_aliases(metadata, names):
    """Returns a consistent view, or an alias that moves could end up with two write indices."""
    if not any(has_block(it, "metadata") for it in metadata["indices"].values()):
        return json.loads(exchange("GET", "/_alias?expand_wildcards=all"))
    # One metadata block fails every request with a wildcard.
    first, second = {}, {}
    for aliases in first, second:
        for name in names:
            aliases |= json.loads(exchange("GET", f"{url(name)}/_alias", ignored="index_not_found"))
    if first != second:
        later("an alias was changed during the backup; the backup will be retried")
    return first


def lines(metadata, names, omitted):
    """Yields the backup. Adds the indices that disappear before their turn to `omitted`."""
    streams = set()
    for stream in data_streams(metadata):
        parts = [it["index_name"] for it in stream["indices"] if it["index_name"] in names]
        for before, name in zip(["", *parts], parts):
            place = [stream["name"], stream["timestamp_field"], before]
            metadata["indices"][name]["stream"] = place
            streams.add(stream["name"])
    aliases = read_aliases(metadata, names)
    scripts = {name: {"script": it} for name, it in metadata.get("stored_scripts", {}).items()}
    defined = {"scripts": scripts}
    for kind in DEFINITIONS[1:]:
        parsed = json.loads(exchange("GET", f"/_{kind}", ignored="404 {}"))
        if kind.endswith("_template"):
            parsed = {one["name"]: one[kind] for one in parsed.get(f"{kind}s", [])}
        defined[kind] = parsed
    defined["template"].pop("copies", None)  # the restored cluster creates its own

    def definitions(kinds):
        return (line(kind, *it) for kind in kinds for it in sorted(defined[kind].items()))

    yield HEAD
    yield from definitions(DEFINITIONS[:2])
    settings = {}
    for name in names:
        known = metadata["indices"][name]
        with ExitStack() as stack:
            try:
                search = stack.enter_context(point_in_time(name))
            except Refused as error:
                if not re.search("index_(not_found|closed)_exception", str(error)):
                    raise
                omitted["indices that were deleted or closed while it ran"].add(name)
                continue
            # Read the mapping after opening the point in time, so that it covers all fields.
            index = json.loads(exchange("GET", f"{url(name)}?flat_settings=true")).get(name)
            if not index or index["settings"]["index.uuid"] != known["settings"]["index"]["uuid"]:
                later(f"index {name} was replaced during the backup; the backup will be retried")
            kept = {key: it for key, it in index["settings"].items() if not DROPPED.match(key)}
            settings[name] = {key: it for key, it in kept.items() if is_delayed(key)}
            shards = int(kept["index.number_of_shards"])
            kept |= routing_settings(shards, known["routing_num_shards"])
            body = {"settings": kept, "mappings": index["mappings"], "stream": known.get("stream")}
            yield line("index", name, {**body, "aliases": aliases.get(name, {}).get("aliases", {})})
            yield from documents(name, search, kept)
    # These come last, so that templates and blocks do not affect the loading of indices.
    yield from definitions(DEFINITIONS[2:])
    yield from (line("stream", it, {}) for it in sorted(streams))
    yield from (line("settings", *it) for it in settings.items())


def is_delayed(key):
    return key in SINGLE or DELAYED.match(key)


def backup():
    metadata, names, omitted = list_indices()
    total, records = sha256(), lines(metadata, names, omitted)
    with open(1, "wb", 1 << 16, closefd=False) as out, closing(records):
        for one in records:
            total.update(one)
            out.write(one)
        out.write(line("end", total.hexdigest(), None))
    for reason, group in sorted(omitted.items()):
        warn(f"the backup does not contain these {reason}: {', '.join(sorted(group))}")
    skipped = set().union(*omitted.values())
    done(output={"position": f"{len(set(names) - skipped)} indices, {len(skipped)} skipped"})


def flush(folder):
    handle = os.open(folder, os.O_RDONLY)
    os.fsync(handle)
    os.close(handle)


def pieces(stream):
    """Splits a backup into single records and batches of one index's documents."""
    if stream.readline(len(HEAD)) != HEAD:
        raise ValueError("the backup does not start with a header that this image supports")
    total, piece, kind, start = sha256(HEAD), bytearray(), None, b""
    for one in stream:
        is_document = kind == "index" and one.startswith(b"{")
        if piece and (len(piece) >= BATCH_BYTES or not is_document):
            yield start + piece
            piece.clear()
        if is_document:
            piece += one
        elif one == line("end", total.hexdigest(), None) and not stream.read(1):
            return
        else:
            kind, name, body = json.loads(one)
            is_own = re.fullmatch(r"[^_*,<][^*,]*", name) and name != ACCOUNTS
            if not (kind in DEFINITIONS or kind in ("index", "stream", "settings") and is_own):
                raise ValueError(
                    "checksum mismatch"
                    if kind == "end"
                    else f"found an invalid {kind} entry named {name}"
                )
            start = line("documents", name, body.get("stream"))
            yield one
        total.update(one)
    raise ValueError("the backup is truncated")


def restore():
    try:
        if env["DB_PARAM_PART"] == "backup":
            for folder in (RECEIVED, PIECES, RECEIVING):
                if os.path.exists(folder):
                    shutil.rmtree(folder)
            os.mkdir(RECEIVING)
            for number, piece in enumerate(pieces(sys.stdin.buffer)):
                with open(f"{RECEIVING}/{number:010}", "wb") as file:
                    file.write(gzip.compress(piece, 1))
                    file.flush()
                    os.fsync(file)
            flush(RECEIVING)
            os.rename(RECEIVING, RECEIVED)
        elif env["DB_PARAM_PART"] != "end":
            fail(21, "NoLog", "this engine does not support point-in-time recovery")
        elif not os.path.exists(PIECES):
            os.rename(RECEIVED, PIECES)
        flush("/data")
    except (OSError, ValueError, TypeError, AttributeError) as error:
        fail(30, "RestoreFailed", f"cannot unpack the backup: {error}")
    done(True)


def create(name, body, check_deadline):
    settings = {key: it for key, it in body["settings"].items() if not is_delayed(key)}
    index = {"settings": settings | SINGLE, "mappings": body["mappings"]}
    if not body.get("stream"):
        call_json(
            "PUT", url(name), {**index, "aliases": body["aliases"]}, "resource_already_exists"
        )
        return
    # Backing indices can only be created from a template, and are numbered by rollover.
    stream, field, before = body["stream"]
    template = {"index_patterns": [stream], "priority": (1 << 63) - 2, "template": index}
    template["data_stream"] = {"timestamp_field": field}
    call_json("PUT", f"/_index_template{url(TEMPLATE_PREFIX + stream)}", template)
    path = f"/_data_stream{url(stream)}"
    call_json("PUT", path, ignored="resource_already_exists")
    while True:
        *older, last = [
            it["index_name"] for it in call_json("GET", path)["data_streams"][0]["indices"]
        ]
        if older and older[-1] > before:  # it had been deleted in the source
            call_json("DELETE", url(older[-1]))
        if last >= name:
            return
        check_deadline()
        call_json("POST", f"{url(stream)}/_rollover")


def load_documents(name, stream, rows):
    """Indexes documents. Those that only an earlier mapping accepted are stored in REJECTED."""
    actions = []
    for identity, source in (row.split(b"\t", 1) for row in rows):
        parsed = json.loads(identity)
        kept = {key: parsed[key] for key in ("_id", "routing", "version") if key in parsed}
        action = {"index": {**kept, "version_type": "external_gte"}}
        action = {"create": {"_id": parsed["_id"]}} if stream else action
        actions.append(b"%s\n%s" % (json.dumps(action).encode(), source))
    path = f"{url(stream[0] if stream else name)}/_bulk?filter_path=items.*.status,items.*.error"
    for row, item in zip(rows, call_json("POST", path, b"".join(actions))["items"], strict=True):
        [item] = item.values()
        if item["status"] == 400:
            index = {"settings": SINGLE, "mappings": {"dynamic": False}}
            call_json("PUT", url(REJECTED), index, "resource_already_exists")
            identity, source = row.decode(errors="replace").split("\t", 1)
            kept = {"index": name, **item, "identity": json.loads(identity), "source": source}
            call_json("PUT", f"/{REJECTED}/_doc/{sha256(name.encode() + row).hexdigest()}", kept)
        elif item["status"] >= 300 and not (stream and item["status"] == 409):
            raise (Busy if item["status"] in (429, 503) else Refused)(
                f"cannot restore a document to index {name}: {item}"
            )


def source_default():
    """The source's default replica count, from its restored component template, or None."""
    found = json.loads(exchange("GET", "/_component_template", ignored="404 {}"))
    for it in found.get("component_templates", []):
        if it["name"] == COPIES:
            return it["component_template"]["template"]["settings"]["index"]["number_of_replicas"]


def restore_settings(name, wanted):
    """Applies the settings that were deferred during loading. `rebalance` adds replicas, except to
    read-only indices and those with a user-defined count. Writes must not wait for more copies than
    are guaranteed to exist."""
    wait, size = wanted.get(WAIT, "0"), int(env["DB_PLAN_TARGET"] or 1)
    expands = wanted.get("index.auto_expand_replicas", "false")
    present = call_json("GET", f"{url(name)}/_settings?flat_settings=true")[name]["settings"]
    if expands != "false":
        copies = int(expands.split("-")[0]) + 1
    elif wait in ("1", "2") and source_default() not in (None, wanted[REPLICAS]):
        copies, wait = int(wanted[REPLICAS]) + 1, str(min(int(wait), size))
        chosen = {CHOSEN + present["index.uuid"]: wanted[REPLICAS]}
        call_json("PUT", "/_cluster/settings", {"persistent": chosen})
    elif wait in ("1", "2"):
        copies = min(size, 3) if wanted.get("index.blocks.read_only") == "true" else 1
        wait = "2" if env["DB_DURABILITY"] == "Quorum" else wait
    else:
        copies = int(wanted[REPLICAS]) + 1
    wanted[REPLICAS] = str(copies - 1)
    wanted[WAIT] = wanted.get(WAIT) and (str(min(int(wait), copies)) if wait.isdigit() else wait)
    call_json("POST", f"{url(name)}/_refresh")
    if any(present.get(key) != value for key, value in wanted.items()):
        call_json("PUT", f"{url(name)}/_settings", wanted)


def is_built_in(kind, name, body):
    """Whether a module of this server has installed its own version of a template or pipeline."""
    is_managed = body.get("_meta", {}).get("managed") is True
    return is_managed and exchange("GET", f"/_{kind}{url(name)}", ignored="404 {") != b"{}"


def load():
    """Loads the backup during `found`. The empty directory remains as a completion marker."""
    if not os.path.isdir(PIECES):
        fail(
            30,
            "BackupMissing",
            f"the unpacked backup is missing from {PIECES}. Delete this Database and restore again",
        )
    left, end = sorted(os.listdir(PIECES)), time.monotonic() + 45

    def check_deadline():
        if time.monotonic() > end:
            pending(
                f"restoring the backup: {int(file)} parts are loaded",
                int(file) / (int(left[-1]) + 1),
            )

    # The bootstrap member temporarily holds the shards of all members.
    call_json("PUT", "/_cluster/settings", {"transient": {"cluster.max_shards_per_node": 100000}})
    for file in left:
        check_deadline()
        with gzip.open(f"{PIECES}/{file}") as piece:
            record, *rows = piece.readlines()
        kind, name, body = json.loads(record)
        if kind == "index":
            create(name, body, check_deadline)
        elif kind == "documents":
            load_documents(name, body, rows)
        elif kind == "settings":
            restore_settings(name, body)
        elif kind == "stream":  # a template that matches a data stream cannot be deleted
            template = f"/_index_template{url(TEMPLATE_PREFIX + name)}"
            call_json(
                "PUT", template, {"index_patterns": [TEMPLATE_PREFIX], "priority": (1 << 63) - 2}
            )
            call_json("DELETE", template)
        elif not is_built_in(kind, name, body):
            call_json("PUT", f"/_{kind}{url(name)}", body)
        os.remove(f"{PIECES}/{file}")
        flush(PIECES)
    call_json("PUT", "/_cluster/settings", {"transient": {"cluster.max_shards_per_node": None}})


def verify():
    metadata, names, omitted = list_indices()
    if REJECTED in names:
        why = (
            "some documents could not be restored because they were rejected by their index "
            f"mapping; find them in index {REJECTED}"
        )
        fail(30, "DocumentsRejected", why)
    for _ in lines(metadata, names, omitted):
        pass
    done()


if __name__ == "__main__":
    run(globals(), lost=(OSError, Busy), refused=Refused)
