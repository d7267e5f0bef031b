"""The memory that a heap needs. `health` imports this module, so it must stay cheap to load."""

# Classes, code, threads, caches, verbs and the agent need this much besides the heap.
OVERHEAD_MIB = 432
SMALLEST_HEAP_BYTES = 128 << 20


def minimum_memory(heap_bytes=None):
    """Returns the lowest memory limit in bytes for the setting `heap`, which may be unset."""
    return ((int(heap_bytes or SMALLEST_HEAP_BYTES) >> 20) + OVERHEAD_MIB) << 20
