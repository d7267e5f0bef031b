"""Maps indices to the components that store them. The component `data` is the hot tier.

`index` is a dictionary of flat index settings, and `sizes` is a Counter of members by component."""

import engine

OPTIONAL = ("warm", "cold")
ALL = ("data", *OPTIONAL)


def are_used(sizes):
    return any(sizes[it] for it in OPTIONAL)


def tier_of(index, sizes):
    """Returns the first tier that an index asks for and that has members, or else a warmer one."""
    preferred = engine.tiers_of(index)
    warmer = reversed(ALL[: ALL.index(preferred[0])]) if preferred else ()
    return next((it for it in (*preferred, *warmer) if sizes[it]), "data")


def placement(index, sizes):
    """Returns an index's tier settings, replaced if no member would accept its shards."""
    preferred = engine.tiers_of(index)
    if any(sizes[it] for it in preferred):
        return {key: index[key] for key in engine.tier_settings("data") if key in index}
    if not preferred and not are_used(sizes):
        return {}
    return {key: it for key, it in engine.tier_settings(tier_of(index, sizes)).items() if it}
