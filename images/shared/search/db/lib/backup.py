#!/usr/bin/python3 -IB
"""Backups, by way of searches: snapshots need a disk that all members share. The same file is in
the images of Elasticsearch and of OpenSearch.

A backup is lines, in the order in which they are loaded: HEAD; records `[kind, name, body]`; after
a record `index` its documents, each its identity, a TAB and its source; the sum of all that.
`restore` cuts it into files, and `found` loads and removes one after the other. Loading one twice
does no harm."""

import gzip
import json
import os
import re
import shutil
import sys
import threading
import time
from base64 import b64encode
from contextlib import closing, contextmanager, suppress
from hashlib import sha256
from http.client import HTTPConnection, HTTPException
from urllib.parse import quote

sys.path.insert(0, "/db/lib")
from member import CHOSEN, COPIES, PORT, Busy, Denied, Refused, as_admin
from sdk import done, env, fail, later, pending, run

IS_OPENSEARCH = os.path.isdir("/opt/opensearch")
HEAD = b'["documents", "%s", 1]\n' % (b"opensearch" if IS_OPENSEARCH else b"elasticsearch")
RECEIVING, RECEIVED, PIECES = "/data/restore.new", "/data/restore.whole", "/data/restore"
ACCOUNTS, REJECTED, MOULD = ".opendistro_security", "backlot-rejected", "backlot-restore-"
REPLICAS, WAIT = "index.number_of_replicas", "index.write.wait_for_active_shards"
SINGLE, BATCH_BYTES = {REPLICAS: "0", WAIT: "1"}, 1 << 20
DEFINITIONS = ("scripts", "ingest/pipeline", "template", "component_template", "index_template")
# Settings of an index that tell of the source, and those that would be in the way of loading.
DROPPED = re.compile(
    r"index\.(uuid|creation_date|provided_name|history\.uuid|version\.|resize\.|shrink\.|verified_"
    r"|logsdb\.(add|sort)_|blocks\.read_only_allow|routing\.allocation\.(in|exclude|require))"
)
DELAYED = re.compile(r"index\.(blocks\.|\w+_pipeline|auto_expand|routing\.|translog\.durability)")


def exchange(method, path, body=None, ignored=None, limit=None, login=None):
    """The answer as it was sent, or its first `limit` bytes. An error with the word `ignored` in it
    is an empty answer."""
    if not login:
        return as_admin(lambda it: exchange(method, path, body, ignored, limit, it))
    token = b64encode(login.encode()).decode()
    headers = {"Authorization": f"Basic {token}", "Content-Type": "application/json"}
    body = json.dumps(body) if isinstance(body, dict) else body
    try:
        with closing(HTTPConnection("127.0.0.1", PORT, timeout=240)) as connection:
            connection.request(method, path, body, headers)
            answer = connection.getresponse()
            content = answer.read(limit)
            if len(content) != limit:
                answer.read()  # which notices an answer that was cut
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


def ask(*request, **options):
    return whole(json.loads(exchange(*request, **options)))


def whole(answer):
    if answer.get("timed_out") is True or answer.get("_shards", {}).get("failed"):
        raise Busy(f"not all shards answer: {str(answer['_shards'])[:400]}")
    return answer


def url(name):
    return "/" + quote(name, safe="")


def line(*record):
    return json.dumps(record).encode() + b"\n"


def survey():
    """The cluster's metadata, the names of the indices to read, and of those that opt out."""
    fields = "state system routing_num_shards settings.index.uuid settings.index.mode"
    fields += " settings.index.blocks mappings.*._source mappings.*._meta.backup"
    fields = [f"metadata.indices.*.{field}" for field in fields.split()]
    fields = ",".join([*fields, "blocks.global,metadata.stored_scripts,metadata.data_stream"])
    state = ask("GET", f"/_cluster/state/blocks,metadata?expand_wildcards=all&filter_path={fields}")
    if "1" in state.get("blocks", {}).get("global", {}):  # it would name no indices
        raise Busy("the cluster has not read its state from disk yet")
    metadata, names, skipped = {"indices": {}, **state.get("metadata", {})}, [], []
    for name, index in sorted(metadata["indices"].items()):
        index["mapping"] = next(iter(index.get("mappings", {}).values()), {})
        if name != ACCOUNTS and not index.get("system"):
            opts_out = index["mapping"].get("_meta", {}).get("backup") is False
            (skipped if opts_out else names).append(name)
    return metadata, names, skipped


def unfit(name, why):
    hint = 'change that, or leave it out: PUT _mapping {"_meta": {"backup": false}}'
    fail(22, "IndexUnfit", f"index {name} cannot be backed up, as it {why}; {hint}")


def check(name, index):
    source, settings = index["mapping"].get("_source", {}), index["settings"]["index"]
    if index["state"] != "open":
        unfit(name, "is closed")
    if "true" in (settings.get("blocks", {}).get(kind) for kind in ("read", "metadata")):
        unfit(name, "may not be read")
    if source.get("enabled") is False or source.get("includes") or source.get("excludes"):
        unfit(name, "does not keep all of _source")
    if settings.get("mode") == "time_series":
        unfit(name, "is a time series")
    if "stream" in index and not IS_OPENSEARCH:
        unfit(name, "is part of a data stream, which this archive cannot make anew")


@contextmanager
def moment(name):
    """A point in time of an index, with all that was confirmed. It is renewed while the reader
    waits, so that it can end by itself soon after a kill."""
    ask("POST", f"{url(name)}/_refresh")
    if IS_OPENSEARCH:  # whose replicas may copy segments, and then lag
        path, options = "/_search/point_in_time", "&preference=_primary"
        options += "&allow_partial_pit_creation=false"
    else:
        path, options = "/_pit", ""
    key = "pit_id" if IS_OPENSEARCH else "id"
    id = ask("POST", f"{url(name)}{path}?keep_alive=2m{options}")[key]
    search, ended = {"pit": {"id": id, "keep_alive": "2m"}, "timeout": "3m"}, threading.Event()

    def renew():
        while not ended.wait(20):
            with suppress(OSError, Refused):
                ask("POST", "/_search", {**search, "size": 0, "track_total_hits": False})

    threading.Thread(target=renew, daemon=True).start()
    try:
        yield search
    finally:
        ended.set()
        with suppress(OSError, Refused):
            exchange("DELETE", path, {key: [id] if IS_OPENSEARCH else id})


def hits(name, content):
    """Those of an answer, with their sources byte for byte: parsing would round numbers. Latin-1
    keeps bytes as they are, and in no text of JSON is a quote without a backslash."""
    text, start, rest, sources = content.decode("latin-1"), 0, [], []
    mark, decoder = re.compile(r',"_source":\s*'), json.JSONDecoder(parse_int=str)
    while found := mark.search(text, start):
        rest.append(content[start : found.start()])
        try:
            start = decoder.raw_decode(text, found.end())[1]
        except ValueError:
            unfit(name, "has a document that is not plain JSON")
        sources.append(content[found.end() : start].replace(b"\n", b" "))
    listed = whole(json.loads(b"".join(rest) + content[start:]))["hits"]["hits"]
    if len(listed) != len(sources):
        unfit(name, "does not keep _source")
    return listed, sources


def documents(name, search, settings):
    """Shard by shard in the order of their last change, which merges and failovers leave alone.
    Only where an index was shrunk do two have the same number."""
    total = ask("POST", "/_search", {**search, "size": 0, "track_total_hits": True})
    left, shards = total["hits"]["total"]["value"], int(settings["index.number_of_shards"])
    # The server holds a page in its heap, and cannot be asked for a number of bytes.
    most = min(int(env["DB_MEMORY_BYTES"] or 0) >> 22 or 250, 1000)
    most, size = min(most, int(settings.get("index.max_result_window", most))), 4
    for shard in range(shards if left else 0):  # without a mapping it could not be sorted
        page = {**search, "sort": ["_seq_no", "_doc"], "version": True, "track_total_hits": False}
        if shards > 1:
            page["slice"] = {"id": shard, "max": shards}
        while True:
            size = max(1, min(size, most))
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
        raise Refused(f"index {name} counts {left} documents more than it gives")


def lines(metadata, names):
    streams = set()
    for stream in metadata.get("data_stream", {}).get("data_stream", {}).values():
        parts = [it["index_name"] for it in stream["indices"] if it["index_name"] in names]
        for before, name in zip(["", *parts], parts):
            place = [stream["name"], stream["timestamp_field"], before]
            metadata["indices"][name]["stream"] = place
            streams.add(stream["name"])
    for name in names:
        check(name, metadata["indices"][name])
    # At once: read with each index, an alias that moves meanwhile could get two to write to.
    aliases = json.loads(exchange("GET", "/_alias?expand_wildcards=all"))
    scripts = {name: {"script": it} for name, it in metadata.get("stored_scripts", {}).items()}
    defined = {"scripts": scripts}
    for kind in DEFINITIONS[1:]:
        told = json.loads(exchange("GET", f"/_{kind}", ignored="404 {}"))
        if kind.endswith("_template"):
            told = {one["name"]: one[kind] for one in told.get(f"{kind}s", [])}
        defined[kind] = told
    defined["template"].pop("copies", None)  # the copy makes its own

    def definitions(kinds):
        return (line(kind, *it) for kind in kinds for it in sorted(defined[kind].items()))

    yield HEAD
    yield from definitions(DEFINITIONS[:2])
    settings = {}
    for name in names:
        known = metadata["indices"][name]
        with moment(name) as search:
            # After that moment, so that it has every field of the documents.
            index = json.loads(exchange("GET", f"{url(name)}?flat_settings=true")).get(name)
            if not index or index["settings"]["index.uuid"] != known["settings"]["index"]["uuid"]:
                later(f"index {name} was replaced during the backup")
            kept = {key: it for key, it in index["settings"].items() if not DROPPED.match(key)}
            settings[name] = {key: it for key, it in kept.items() if is_delayed(key)}
            # After a split or shrink, routing has another base than a new index would get.
            shards, base = int(kept["index.number_of_shards"]), known["routing_num_shards"]
            if shards > 1 and base != shards << max(1, 10 - (shards - 1).bit_length()):
                kept["index.number_of_routing_shards"] = str(base)
            body = {"settings": kept, "mappings": index["mappings"], "stream": known.get("stream")}
            yield line("index", name, {**body, "aliases": aliases.get(name, {}).get("aliases", {})})
            yield from documents(name, search, kept)
    # Last, so that templates add nothing to these indices, and locks hinder nothing.
    yield from definitions(DEFINITIONS[2:])
    yield from (line("stream", it, {}) for it in sorted(streams))
    yield from (line("settings", *it) for it in settings.items())


def is_delayed(key):
    return key in SINGLE or DELAYED.match(key)


def backup():
    metadata, names, skipped = survey()
    total = sha256()
    with open(1, "wb", 1 << 16, closefd=False) as out, closing(lines(metadata, names)) as made:
        for one in made:
            total.update(one)
            out.write(one)
        out.write(line("end", total.hexdigest(), None))
    warnings = [f"index {name} asks to be left out" for name in skipped]
    done(output={"position": f"{len(names)} indices, {len(skipped)} left out"}, warnings=warnings)


def flush(folder):
    handle = os.open(folder, os.O_RDONLY)
    os.fsync(handle)
    os.close(handle)


def pieces(stream):
    """Each is a record, or that of an index with some of its documents."""
    if stream.readline(len(HEAD)) != HEAD:
        raise ValueError("it is empty, or of another engine or a later image")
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
                raise ValueError("its sum is wrong" if kind == "end" else f"it has {kind} {name}")
            start = line("documents", name, body.get("stream"))
            yield one
        total.update(one)
    raise ValueError("it is cut short")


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
            fail(21, "NoLog", "this engine's backups have no segments")
        elif not os.path.exists(PIECES):
            os.rename(RECEIVED, PIECES)
        flush("/data")
    except (OSError, ValueError, TypeError, AttributeError) as error:
        fail(30, "RestoreFailed", f"the backup is not whole, or cannot be kept: {error}")
    done(True)


def create(name, body, in_time):
    settings = {key: it for key, it in body["settings"].items() if not is_delayed(key)}
    index = {"settings": settings | SINGLE, "mappings": body["mappings"]}
    if not body.get("stream"):
        ask("PUT", url(name), {**index, "aliases": body["aliases"]}, "resource_already_exists")
        return
    # The indices of a data stream come of a template only, and are numbered by rolling over.
    stream, field, before = body["stream"]
    mould = {"index_patterns": [stream], "priority": (1 << 63) - 2, "template": index}
    mould["data_stream"] = {"timestamp_field": field}
    ask("PUT", f"/_index_template{url(MOULD + stream)}", mould)
    path = f"/_data_stream{url(stream)}"
    ask("PUT", path, ignored="resource_already_exists")
    while True:
        *older, last = [it["index_name"] for it in ask("GET", path)["data_streams"][0]["indices"]]
        if older and older[-1] > before:  # the source has deleted that one
            ask("DELETE", url(older[-1]))
        if last >= name:
            return
        in_time()
        ask("POST", f"{url(stream)}/_rollover")


def fill(name, stream, rows):
    """What an index took under an earlier mapping it may refuse now: that is kept apart."""
    actions = []
    for identity, source in (row.split(b"\t", 1) for row in rows):
        told = json.loads(identity)
        kept = {key: told[key] for key in ("_id", "routing", "version") if key in told}
        action = {"index": {**kept, "version_type": "external_gte"}}
        action = {"create": {"_id": told["_id"]}} if stream else action
        actions.append(b"%s\n%s" % (json.dumps(action).encode(), source))
    path = f"{url(stream[0] if stream else name)}/_bulk?filter_path=items.*.status,items.*.error"
    for row, item in zip(rows, ask("POST", path, b"".join(actions))["items"], strict=True):
        [item] = item.values()
        if item["status"] == 400:
            index = {"settings": SINGLE, "mappings": {"dynamic": False}}
            ask("PUT", url(REJECTED), index, "resource_already_exists")
            identity, source = row.decode(errors="replace").split("\t", 1)
            kept = {"index": name, **item, "identity": json.loads(identity), "source": source}
            ask("PUT", f"/{REJECTED}/_doc/{sha256(name.encode() + row).hexdigest()}", kept)
        elif item["status"] >= 300 and not (stream and item["status"] == 409):
            raise (Busy if item["status"] in (429, 503) else Refused)(f"index {name}: {item}")


def source_default():
    """The source's default replica count, from its restored component template, or None."""
    found = json.loads(exchange("GET", "/_component_template", ignored="404 {}"))
    for it in found.get("component_templates", []):
        if it["name"] == COPIES:
            return it["component_template"]["template"]["settings"]["index"]["number_of_replicas"]


def settle(name, wanted):
    """What was in the way of loading. Copies are added by `rebalance`, except to locked indices and
    where the owner chose their number. No write may wait for more than there must be."""
    wait, size = wanted.get(WAIT, "0"), int(env["DB_PLAN_TARGET"] or 1)
    expands = wanted.get("index.auto_expand_replicas", "false")
    present = ask("GET", f"{url(name)}/_settings?flat_settings=true")[name]["settings"]
    if expands != "false":
        copies = int(expands.split("-")[0]) + 1
    elif wait in ("1", "2") and source_default() not in (None, wanted[REPLICAS]):
        copies, wait = int(wanted[REPLICAS]) + 1, str(min(int(wait), size))
        chosen = {CHOSEN + present["index.uuid"]: wanted[REPLICAS]}
        ask("PUT", "/_cluster/settings", {"persistent": chosen})
    elif wait in ("1", "2"):
        copies, wait = min(size, 3) if wanted.get("index.blocks.read_only") == "true" else 1, "2"
    else:
        copies = int(wanted[REPLICAS]) + 1
    wanted[REPLICAS] = str(copies - 1)
    wanted[WAIT] = wanted.get(WAIT) and (str(min(int(wait), copies)) if wait.isdigit() else wait)
    ask("POST", f"{url(name)}/_refresh")
    if any(present.get(key) != value for key, value in wanted.items()):
        ask("PUT", f"{url(name)}/_settings", wanted)


def load():
    """For `found`. The folder stays, empty, and tells that all is loaded."""
    if not os.path.isdir(PIECES):
        fail(30, "BackupMissing", f"{PIECES} is gone: delete this database, and restore anew")
    left, end = sorted(os.listdir(PIECES)), time.monotonic() + 45

    def in_time():
        if time.monotonic() > end:
            pending(f"{int(file)} parts of the backup are loaded", int(file) / (int(left[-1]) + 1))

    # The founder holds for a while what is meant for several.
    ask("PUT", "/_cluster/settings", {"transient": {"cluster.max_shards_per_node": 100000}})
    for file in left:
        in_time()
        with gzip.open(f"{PIECES}/{file}") as piece:
            record, *rows = piece.readlines()
        kind, name, body = json.loads(record)
        if kind == "index":
            create(name, body, in_time)
        elif kind == "documents":
            fill(name, body, rows)
        elif kind == "settings":
            settle(name, body)
        elif kind == "stream":  # a template that fits a stream cannot be deleted
            mould = f"/_index_template{url(MOULD + name)}"
            ask("PUT", mould, {"index_patterns": [MOULD], "priority": (1 << 63) - 2})
            ask("DELETE", mould)
        else:
            ask("PUT", f"/_{kind}{url(name)}", body)
        os.remove(f"{PIECES}/{file}")
        flush(PIECES)
    ask("PUT", "/_cluster/settings", {"transient": {"cluster.max_shards_per_node": None}})


def verify():
    metadata, names, _ = survey()
    if REJECTED in names:
        why = f"some documents do not fit the mapping of their index; they are in {REJECTED}"
        fail(30, "DocumentsRejected", why)
    for _ in lines(metadata, names):
        pass
    done()


if __name__ == "__main__":
    run(globals(), lost=(OSError, Busy), refused=Refused)
