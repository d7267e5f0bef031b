"""The leader's cluster state, and the changes that keep it in line with the members.

"Leader" means the elected master or cluster manager. The cluster settings
`cluster.metadata.member.ID` map members to node IDs. A node ID belongs to a volume, so a new volume
is never mistaken for the one that it replaces."""

from collections import Counter
from contextlib import suppress
from urllib.parse import quote

import engine
import tiers
import tls
from member import CHOSEN, COPIES, QUORUM_REMEDY, Busy, Invalid, call
from sdk import env, fail, later, request

SELF = env["DB_SELF_ID"]
MEMBER, ALLOCATION = "cluster.metadata.member.", "cluster.routing.allocation."
REPLICAS, WAIT = "index.number_of_replicas", "index.write.wait_for_active_shards"
AUTO_EXPAND = "index.auto_expand_replicas"
LEADER_TIMEOUT = f"{engine.LEADER}_timeout=5s"
TIMEOUTS = f"{LEADER_TIMEOUT}&timeout=9s"
DURABILITY = "cluster.metadata.durability"  # the level that was last applied to the indices
IS_QUORUM = env["DB_DURABILITY"] == "Quorum"
known = {one["id"]: one for one in request()["members"]}
leaving = {id for id, one in known.items() if one["state"] == "leaving"}


def as_strings(settings):
    """The server stores index settings as a client sent them, which includes lists and null."""
    return {
        key: ",".join(map(str, it)) if isinstance(it, list) else it
        for key, it in settings.items()
        if it is not None
    }


def wait_for_template_change(why):
    later(f"{why}. {QUORUM_REMEDY}")


def required_copies(index):
    """Returns wait_for_active_shards as a number, or 0 if it is unset or `all`."""
    value = index.get(WAIT, "0")
    return int(value) if value.isdigit() else 0


def is_blocked(index):
    """Whether a block prevents changes to an index's settings."""
    return "true" in (index.get("index.blocks.read_only"), index.get("index.blocks.metadata"))


def is_managed(index):
    """Whether the image manages an index's replicas: wait_for_active_shards has a value that the
    default template sets, and the index is neither blocked nor auto-expanding."""
    expands = index.get(AUTO_EXPAND, "false") != "false"
    return required_copies(index) in (1, 2) and not expands and not is_blocked(index)


class State:
    """The leader's cluster state, requested through one member."""

    def __init__(self, host=None, seconds=20):
        self.reach = {"host": host, "seconds": seconds}
        options = f"flat_settings=true&expand_wildcards=all&{LEADER_TIMEOUT}"
        fields = "nodes.*.name,nodes.*.attributes.zone,metadata.*_coordination,metadata.templates"
        fields += ",metadata.indices.*.settings,routing_table.indices.*.shards,blocks.global"
        path = f"/_cluster/state/blocks,nodes,metadata,routing_table?{options}&filter_path={fields}"
        state = self.call(path)
        if "1" in state.get("blocks", {}).get("global", {}):  # members and indices would be missing
            raise Busy("the cluster state has not been recovered from disk yet")
        metadata, votes = state["metadata"], state["metadata"]["cluster_coordination"]
        self.nodes = {id: it.get("attributes", {}) for id, it in state["nodes"].items()}
        self.voters = set(votes["last_committed_config"])
        self.excluded_voters = {one["node_id"] for one in votes["voting_config_exclusions"]}
        self.template = metadata.get("templates", {}).get("copies", {})
        indices = metadata.get("indices", {})
        self.indices = {name: as_strings(it["settings"]) for name, it in indices.items()}
        tables = state.get("routing_table", {}).get("indices", {}).values()
        self.shards = [one for it in tables for copies in it["shards"].values() for one in copies]
        self.read_settings()
        registered = [key for key in self.settings if key.startswith(MEMBER)]
        self.members = {key[len(MEMBER) :]: self.settings[key] for key in registered}

    def call(self, *request):
        return call(*request, **self.reach, trusted=tls.trusted())

    def read_settings(self):
        self.settings = self.call("/_cluster/settings?flat_settings=true")["persistent"]

    def set(self, wanted):
        """Updates the cluster settings that differ, and returns whether any did."""
        new = {key: value for key, value in wanted.items() if self.settings.get(key) != value}
        if new:
            self.call(f"/_cluster/settings?{TIMEOUTS}", "PUT", {"persistent": new})
        return bool(new)

    def exclude(self, nodes):
        """Excludes exactly these nodes from shard allocation."""
        return self.set({f"{ALLOCATION}exclude._id": ",".join(sorted(nodes)) or None})

    def exclude_voter(self, node):
        # The engine allows ten exclusions, and `release` does not run between two removals.
        if self.excluded_voters and not self.excluded_voters & {node, *self.nodes, *self.voters}:
            self.call("/_cluster/voting_config_exclusions?wait_for_removal=false", "DELETE")
        if node in self.voters or node not in self.excluded_voters:
            self.call(f"/_cluster/voting_config_exclusions?node_ids={node}&timeout=9s", "POST")

    def release(self):
        """Clears the exclusions of `leave` and `forget` once no member is leaving."""
        if leaving:
            return False
        if self.excluded_voters:
            self.call("/_cluster/voting_config_exclusions?wait_for_removal=false", "DELETE")
        return self.exclude([]) or bool(self.excluded_voters)

    def data_members(self, components=("data",)):
        """Returns the members of these components that are not leaving."""
        staying = known.keys() - leaving
        return [id for id in staying if id in self.members and known[id]["component"] in components]

    def tier_sizes(self):
        return Counter(known[id]["component"] for id in self.data_members(tiers.ALL))

    def set_index(self, name, settings):
        self.call(f"/{quote(name)}/_settings?{TIMEOUTS}", "PUT", settings)

    def offline_indices(self):
        """Returns the indices that have data in a primary shard whose location is unknown."""
        return sorted(
            {
                one["index"]
                for one in self.shards
                if one["primary"]
                and one["state"] == "UNASSIGNED"
                and one["recovery_source"]["type"] != "EMPTY_STORE"
            }
        )

    def is_settled(self):
        """Whether all data members are connected and shard allocation has nothing left to do."""
        health = self.call(f"/_cluster/health?{LEADER_TIMEOUT}")
        work = ["initializing_shards", "relocating_shards", "delayed_unassigned_shards"]
        work += ["number_of_in_flight_fetch", "number_of_pending_tasks"]
        is_complete = all(self.members[id] in self.nodes for id in self.data_members(tiers.ALL))
        return is_complete and not any(health[key] for key in work)

    def retry_failed_shards(self):
        """After five failures, such as on a full disk, allocation is only retried on request."""
        if any(one.get("unassigned_info", {}).get("failed_attempts") for one in self.shards):
            self.call("/_cluster/reroute?retry_failed&metric=none", "POST")

    def demote_primaries(self, node):
        """Promotes the replicas of a node's primaries, as a replica count of 0 would drop them."""
        ready = [(it["index"], it["shard"], it) for it in self.shards if it["state"] == "STARTED"]
        spare = {(index, shard) for index, shard, it in ready if not it["primary"]}
        for index, shard, it in ready:
            if it["primary"] and it["node"] == node and (index, shard) in spare:
                step = {"index": index, "shard": shard, "node": node, "allow_primary": True}
                self.call("/_cluster/reroute?metric=none", "POST", {"commands": [{"cancel": step}]})

    def set_zone_awareness(self):
        """Enables zone awareness only if it is safe. A member without a zone would get no shards,
        and shards could not move out of a zone whose last member is leaving."""
        members = self.data_members(tiers.ALL)
        nodes = [self.nodes.get(self.members[id], known[id]) for id in members]
        in_zones = nodes and not leaving and all(one.get("zone") for one in nodes)
        return self.set({f"{ALLOCATION}awareness.attributes": "zone" if in_zones else None})

    def has_default_copies(self, index):
        """Whether an index has the previous or the new default. Any other number is the user's,
        and so is every number in the warm and cold tiers."""
        if tiers.tier_of(index, self.tier_sizes()) != "data":
            return False
        new = str(min(len(self.data_members()) or 1, 3) - 1)
        previous = self.template.get("settings", {}).get(REPLICAS, index[REPLICAS])
        is_chosen = self.settings.get(CHOSEN + index["index.uuid"]) == index[REPLICAS]
        return is_managed(index) and index[REPLICAS] in (previous, new) and not is_chosen

    def record_chosen(self, default):
        """Records users' replica counts before the default changes, as it may come to equal one."""
        recorded = self.settings.get(CHOSEN + "default")
        if recorded == default:
            return
        defaults = recorded, self.template.get("settings", {}).get(REPLICAS, default)
        records = {key: None for key in self.settings if key.startswith(CHOSEN)}
        for index in filter(is_managed, self.indices.values()):
            key, count = CHOSEN + index["index.uuid"], index[REPLICAS]
            if count not in defaults or self.settings.get(key) == count:
                records[key] = count
        self.set(records | {CHOSEN + "default": default})
        self.settings |= records

    def adapt(self, on_template_conflict=wait_for_template_change):
        """Sets the default to one copy per data member, up to 3. Returns what was outdated."""
        is_disk_full = False
        size, outdated = (
            len(self.data_members()) or 1,
            {"zones"} if self.set_zone_awareness() else set(),
        )
        replicas, needed = min(size, 3) - 1, min(size, 2) if IS_QUORUM else 1
        # With Async, only a user makes writes wait for a replica, so the value is kept.
        most = min(size, 2) if self.settings.get(DURABILITY) == "Async" else needed
        self.record_chosen(str(replicas))
        incomplete = ("UNASSIGNED", "INITIALIZING")
        lacking = {one["index"] for one in self.shards if one["state"] in incomplete}
        for name, index in self.indices.items():
            may_be_single = size < 3 and index.get(AUTO_EXPAND, "")[:2] == "0-"
            if may_be_single and required_copies(index) > 1:
                self.set_index(name, {WAIT: 1})  # or all cluster state updates would fail
            if not self.has_default_copies(index):
                continue
            # The server rejects both changes in one request. Writes wait for a replica only after
            # it has started; otherwise scaling up would block them.
            steps = [{WAIT: most}] if required_copies(index) > most else []
            if int(index[REPLICAS]) != replicas:
                steps.append({REPLICAS: replicas})
            elif required_copies(index) < needed and name not in lacking:
                steps.append({WAIT: needed})
            try:
                for step in steps:
                    self.set_index(name, step)
            except Busy:
                is_disk_full = True  # the template keeps the previous default
            if steps or required_copies(index) < needed:
                outdated.add(f"index {name}")
        # Use a legacy template, which is merged with applications' legacy templates. A composable
        # template for all indices would disable them. The low order lets their values win.
        wanted = {REPLICAS: str(replicas), WAIT: str(needed)}
        wanted["index.unassigned.node_left.delayed_timeout"] = "3m"  # outlasts a pod replacement
        if tiers.are_used(self.tier_sizes()):
            wanted |= engine.DEFAULT_TIER_SETTINGS
            outdated |= self.keep_on_hot_tier()
        if self.template.get("settings") != wanted and not is_disk_full:
            component = {"template": {"settings": wanted}}
            try:
                self.call(f"/_component_template/{COPIES}?{LEADER_TIMEOUT}", "PUT", component)
            except Invalid as error:
                why = f"an index template conflicts with the new replica settings: {error.reason}"
                on_template_conflict(why)
            template = {"order": -1000, "index_patterns": ["*"], "settings": wanted}
            self.call(f"/_template/copies?{LEADER_TIMEOUT}", "PUT", template)
            outdated.add("new indices")
        return outdated

    def keep_on_hot_tier(self):
        """Assigns indices without a tier to the hot tier. Returns those that it changed."""
        changed = set()
        for name, index in self.indices.items():
            is_internal = name.startswith(".") and not name.startswith(".ds-")
            if not (engine.tiers_of(index) or is_internal or is_blocked(index)):
                with suppress(Busy):  # a disk is full
                    self.set_index(name, engine.tier_settings("data"))
                    changed.add(f"index {name}")
        return changed

    def check_templates(self):
        """Refuses a change to Quorum if a template would wait for a replica that it lacks."""
        if not IS_QUORUM or self.settings.get(DURABILITY) == "Quorum":
            return
        fields = "*.name,*.*.composed_of,*.*.template.settings"
        for one in self.call(f"/_index_template?filter_path={fields}").get("index_templates", []):
            it = one.get("index_template", {})
            index = it.get("template", {}).get("settings", {}).get("index", {})
            inherits = "wait_for_active_shards" not in index.get("write", {})
            is_single = index.get("number_of_replicas") == "0"
            if is_single and inherits and COPIES in it.get("composed_of", []):
                why = f"index template {one['name']} has no replicas, but Quorum needs one"
                fail(20, "TemplateWithoutReplicas", f"{why}. {QUORUM_REMEDY}")

    def apply_durability(self):
        """Adapts the template and the indices to a changed level. Returns whether it changed."""
        if self.settings.get(DURABILITY) == env["DB_DURABILITY"]:
            return False
        self.adapt()
        if outdated := sorted(State(**self.reach).adapt()):
            later(f"waiting for the replicas of {outdated[0]} before the durability can change")
        return self.set({DURABILITY: env["DB_DURABILITY"]})
