#!/opt/backlot/bin/python3 -IB
"""The verb `import`: an offline copy through the search and bulk APIs."""

import sys
import time

sys.path.insert(0, "/db/lib")
from import_catalog import Catalog
from import_client import connect_source
from import_copy import Copy
from import_preflight import Preflight, check_version
from import_target import Target, copies
from member import Busy, Refused
from sdk import done, env, fail, later

QUIET_SECONDS = 2  # without a write, before the copy starts


def read_catalog(retry_seconds):
    source = connect_source(retry_seconds)
    check_version(source)
    return Catalog(source)


def check(target):
    try:
        catalog = read_catalog(retry_seconds=0)
    except (OSError, Refused) as error:
        return {"blockers": [f"{error}. Check the import's Secret and the user's privileges"]}
    preflight = Preflight(catalog, target)
    findings = {"blockers": preflight.blockers, "warnings": preflight.warnings()}
    return findings | {"totalBytes": preflight.total_bytes}


def sync(target):
    if target.state and target.state["id"] != env["DB_PARAM_ID"]:
        target.take_over()
        target.discard()
    return {"copied": True, "message": "the data will be copied during the cutover"}


def prepare_copy(target, with_documents):
    target.take_over()
    target.discard()
    catalog = read_catalog(retry_seconds=30)
    preflight = Preflight(catalog, target)
    if preflight.blockers:
        raise Refused(preflight.blockers[0])
    return Copy(catalog, target, preflight.total_bytes, with_documents)


def compare(target):
    """Creates everything without documents, so that a rejected definition causes no downtime."""
    prepare_copy(target, with_documents=False).run()
    target.discard()
    return {"message": "the Database accepts the source's definitions"}


def require_unchanged(source, fingerprints):
    if changes := Catalog(source).fingerprints().items() ^ fingerprints.items():
        (kind, name), _ = min(changes)
        remedy = "Stop all writes and lifecycle policies, and repeat the cutover"
        raise Refused(f"{kind} {name} was written to at the source during the cutover. {remedy}")


def finalize(target):
    copy = prepare_copy(target, with_documents=True)
    fingerprints = copy.catalog.fingerprints()
    time.sleep(QUIET_SECONDS)
    require_unchanged(copy.source, fingerprints)
    copy.run()
    fingerprint = target.fingerprint(min_copies=min(copies(), 2))
    require_unchanged(copy.source, fingerprints)
    result = {"cutover": env["DB_PARAM_CUTOVER"], "fingerprint": fingerprint}
    target.write_record(state=target.state | result)
    return {"doneBytes": copy.total_bytes, "totalBytes": copy.total_bytes}


def open_to_clients(target):
    state = target.state
    if state.get("opened"):
        return {}
    if (state.get("id"), state.get("cutover")) != (env["DB_PARAM_ID"], env["DB_PARAM_CUTOVER"]):
        fail(22, "CopyOutdated", "this cutover has no complete copy. Repeat the cutover")
    problem = "an imported object or shard was lost or changed"
    try:
        fingerprint = target.fingerprint(min_copies=1)
    except Busy as error:
        fingerprint, problem = None, error
    if target.read_record("state") != state:  # also fails if the whole cluster is unavailable
        later("another member has changed the state of the import")
    if fingerprint != state["fingerprint"]:
        fail(22, "CopyLost", f"{problem}. Repeat the cutover")
    target.write_record(state={"opened": True}, objects=None)
    return {}


def run_step(step):
    if step == "cleanup":  # the import creates nothing at the source
        return {}
    target = Target()
    if step == "open":
        return open_to_clients(target)
    if target.state.get("opened"):
        fail(22, "AlreadyOpened", "the import has completed. Import into a new Database")
    return {"check": check, "sync": sync, "compare": compare, "finalize": finalize}[step](target)


if __name__ == "__main__":
    try:
        done(output=run_step(env["DB_PARAM_STEP"]))
    except (OSError, Refused) as error:
        fail(31, "ImportFailed", str(error))
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        remedy = "Check that the import's Secret has the address of the source's HTTP API"
        fail(31, "UnexpectedResponse", f"cannot interpret a response: {error!r}. {remedy}")
