"""The server's names for the settings that can change while it runs."""

LIVE = {
    "compaction_throughput": "CompactionThroughputMbPerSec",
    "stream_throughput_outbound": "StreamThroughputMebibytesPerSec",
    "concurrent_compactors": "ConcurrentCompactors",
    "read_request_timeout": "ReadRpcTimeout",
    "range_request_timeout": "RangeRpcTimeout",
    "write_request_timeout": "WriteRpcTimeout",
    "tombstone_warn_threshold": "TombstoneWarnThreshold",
    "tombstone_failure_threshold": "TombstoneFailureThreshold",
    "max_hint_window": "MaxHintWindow",
}
