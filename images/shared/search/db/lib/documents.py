"""Reads and writes documents without changing their bytes."""

import json
import re
from hashlib import sha256
from typing import NamedTuple
from urllib.parse import quote

from member import Busy, Refused

PAGE_BYTES, PAGE_DOCUMENTS = 1 << 20, 500
# Sequence numbers per query. Without a limit, older servers sort the whole shard for each page.
WINDOW = 50_000


class TooLarge(Refused):
    """A response exceeds its size limit."""


class NotPlainJson(ValueError):
    """A document's source uses an extension of JSON, such as comments."""


class Document(NamedTuple):
    id: str
    routing: str | None
    version: int
    source: bytes

    def checksum(self):
        return int.from_bytes(sha256(json.dumps(self[:3]).encode() + self.source).digest())


def url(name):
    return "/" + quote(name, safe="")


def require_all_shards(answer):
    if answer.get("timed_out") is True or answer.get("_shards", {}).get("failed"):
        raise Busy(f"some shards failed or timed out: {str(answer['_shards'])[:400]}")
    return answer


def routing_settings(shards, routing_shards):
    """After a split or shrink, number_of_routing_shards differs from the default."""
    is_default = shards == 1 or routing_shards == shards << max(1, 10 - (shards - 1).bit_length())
    return {} if is_default else {"index.number_of_routing_shards": str(routing_shards)}


def parse_search(content):
    """Returns a search response and its raw sources, because parsing would round numbers. Latin-1
    preserves bytes. The marker cannot match inside a JSON string, where quotes are escaped."""
    text, start, rest, sources = content.decode("latin-1"), 0, [], []
    mark, decoder = re.compile(r',"_source":\s*'), json.JSONDecoder(parse_int=str)
    while found := mark.search(text, start):
        rest.append(content[start : found.start()])
        try:
            start = decoder.raw_decode(text, found.end())[1]
        except ValueError as error:
            raise NotPlainJson from error
        sources.append(content[found.end() : start].replace(b"\n", b" "))
    return require_all_shards(json.loads(b"".join(rest) + content[start:])), sources


def search_path(name, settings, shard):
    options = f"allow_partial_search_results=false&preference=_shards:{shard}"
    if settings.get("index.replication.type") == "SEGMENT":  # replicas lag even after a refresh
        options += quote("|_primary")
    if "index.search.default_pipeline" in settings:  # it could filter or change the hits
        options += "&search_pipeline=_none"
    return f"{url(name)}/_search?{options}"


def count(server, name, settings):
    body = {"size": 0, "track_total_hits": True}
    shards = range(int(settings["index.number_of_shards"]))
    responses = (server.call("POST", search_path(name, settings, it), body) for it in shards)
    return sum(it["hits"]["total"]["value"] for it in responses)


def search_shard(server, name, settings, shard, query, size):
    """Returns (sequence number, document) for the first matches in one shard."""
    body = {"query": query, "size": size, "version": True, "track_total_hits": False}
    body["sort"] = {"_seq_no": {"unmapped_type": "long"}}
    limit = 4 * PAGE_BYTES if size > 1 else None
    try:
        response, sources = server.call(
            "POST", search_path(name, settings, shard), body, parse_search, limit
        )
    except NotPlainJson:
        why = "has a document that is not plain JSON, such as one with comments"
        raise Refused(f"index {name} {why}. Rewrite the document") from None
    except ValueError:
        raise Refused(f"index {name} returned a malformed response. Repeat the cutover") from None
    hits = response["hits"]["hits"]
    if response["_shards"]["successful"] != 1 or len(hits) != len(sources):
        why = "returned an incomplete search result"
        raise Refused(f"index {name} {why}. Check that it is not frozen and stores _source")
    return [
        (hit["sort"][0], Document(hit["_id"], hit.get("_routing"), hit["_version"], source))
        for hit, source in zip(hits, sources)
    ]


def scan(server, name, settings, positions):
    """Yields pages of documents up to each shard's sequence number. Writes must have stopped.

    Unlike a scroll, the searches can be retried and resized, and leave nothing on the server."""
    max_size = min(PAGE_DOCUMENTS, int(settings.get("index.max_result_window", PAGE_DOCUMENTS)))
    for shard, position in enumerate(positions):
        # Sequence numbers repeat in a shrunken index, so `seen` has the IDs read at `start`.
        start, seen, size = 0, [], 4
        while start <= position:
            size = max(1, min(size, max_size))
            window = {"range": {"_seq_no": {"gte": start, "lt": start + WINDOW}}}
            query = {"bool": {"filter": window, "must_not": {"ids": {"values": seen}}}}
            try:
                hits = search_shard(server, name, settings, shard, query, size)
            except TooLarge:
                if size == 1:
                    raise
                size //= 8
                continue
            if hits:
                yield [document for _, document in hits]
            if len(hits) < size:
                start, seen = start + WINDOW, []
                continue
            if hits[-1][0] != start:
                start, seen = hits[-1][0], []
            seen += [document.id for number, document in hits if number == start]
            size = min(size * 2, PAGE_BYTES // max(len(it.source) for _, it in hits))


def write(server, name, page, is_stream):
    """Indexes documents idempotently. A data stream does not accept versions."""
    lines = []
    for document in page:
        action = {"_id": document.id}
        if document.routing is not None:
            action["routing"] = document.routing
        if not is_stream:
            action |= {"version": document.version, "version_type": "external_gte"}
        lines += json.dumps({"create" if is_stream else "index": action}).encode(), document.source

    def check_items(content):
        for document, item in zip(page, json.loads(content)["items"], strict=True):
            [result] = item.values()
            if result["status"] >= 300 and not (is_stream and result["status"] == 409):
                why = f"{name} rejected document {document.id}: {str(result['error'])[:300]}"
                if result["status"] == 429 or result["status"] >= 500:
                    raise Busy(why)
                raise Refused(f"{why}. Correct the document or the mapping at the source")

    path = f"{url(name)}/_bulk?pipeline=_none&filter_path=items.*.status,items.*.error"
    server.call("POST", path, b"\n".join([*lines, b""]), check_items)
