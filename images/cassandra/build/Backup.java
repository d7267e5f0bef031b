import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.*;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.util.*;
import org.apache.cassandra.cql3.*;
import org.apache.cassandra.db.*;
import org.apache.cassandra.db.filter.*;
import org.apache.cassandra.db.partitions.*;
import org.apache.cassandra.db.rows.*;
import org.apache.cassandra.dht.Murmur3Partitioner.LongToken;
import org.apache.cassandra.dht.Range;
import org.apache.cassandra.dht.Token;
import org.apache.cassandra.exceptions.RequestExecutionException;
import org.apache.cassandra.schema.*;
import org.apache.cassandra.service.*;
import org.apache.cassandra.service.pager.PagingState;
import org.apache.cassandra.transport.Dispatcher.RequestTime;
import org.apache.cassandra.transport.ProtocolVersion;
import org.apache.cassandra.utils.*;

/**
 * Reads all data at quorum, because this member's SSTables may be incomplete. Cells are read below
 * the CQL layer, which cannot read or set all timestamps, or set counters.
 *
 * <p>A stream consists of FORMAT, records and a SHA-256. Each record starts with a letter: part
 * label (L), statement (Q), table (T), partition (P), static row (S), row (R) or end (E). A row
 * contains cells (C) and ends with a dot. Old backups must stay readable.
 */
class Backup {
  static final byte[] FORMAT = "backlot cassandra rows 1\n".getBytes(UTF_8);
  static final List<String> RIGHTS =
      List.of("roles", "role_members", "role_permissions", "resource_role_permissons_index");
  static final List<String> ROLES = List.of("admin", "app", "cassandra");
  static final long HEAP = Runtime.getRuntime().maxMemory();

  final ByteArrayOutputStream page = new ByteArrayOutputStream();
  final DataOutputStream out = new DataOutputStream(page);
  final MessageDigest digest = FBUtilities.newMessageDigest("SHA-256");
  final DataOutputStream caller;
  String set;
  long largestRowBytes;

  Backup(DataOutputStream caller) {
    this.caller = caller;
  }

  /**
   * Writes length-prefixed pages, with no read open while a page is sent. Returns the ID of the
   * backup set, which is the schema version.
   */
  String write(String part, String begun, int share, int shares) throws Exception {
    if (Site.isClosed()) throw new Backlot.Refusal(11, "the link's initial copy is still running");
    awaitSchema(false);
    set = begun.isEmpty() ? Schema.instance.getVersion().toString() : begun;
    checkSchema();
    if (part.equals("commit")) return set;
    boolean isShare = part.equals("share");
    var keyspaces = keyspaces();
    out.write(FORMAT);
    if (!part.isEmpty()) put('L', UTF_8.encode(shares + " " + set + (isShare ? " " + share : "")));
    if (!isShare) {
      for (var keyspace : keyspaces) writeSchema(keyspace);
      for (var it : RIGHTS) writeTable(Schema.instance.getTableMetadata("system_auth", it), 0, 1);
    }
    if (!part.equals("begin"))
      for (var it : keyspaces) for (var table : tables(it)) writeTable(table, share, shares);
    out.write('E');
    send();
    out.write(digest.digest());
    send();
    return set;
  }

  /** Waits for schema agreement. A member that was down pulls the schema only once a minute. */
  static void awaitSchema(boolean needsAll) throws Exception {
    awaitSchema(needsAll, 150);
  }

  static void awaitSchema(boolean needsAll, int tries) throws Exception {
    for (; tries > 0; tries--, Thread.sleep(1000)) {
      var versions = StorageProxy.describeSchemaVersions(true);
      versions.remove(StorageProxy.UNREACHABLE);
      versions.values().forEach(all -> all.removeIf(it -> !it.endsWith(":" + Site.PORT)));
      versions.values().removeIf(List::isEmpty);
      int ring = Site.members().size();
      int needed = needsAll ? ring : ring / 2 + 1;
      if (versions.size() == 1 && versions.values().iterator().next().size() >= needed) return;
    }
    throw new Backlot.Refusal(11, "too few members are reachable, or their schema versions differ");
  }

  void checkSchema() throws IOException {
    if (!Schema.instance.getVersion().toString().equals(set))
      throw new IOException("the schema was changed during the backup");
  }

  static boolean isOfUsers(String keyspace) {
    return !SchemaConstants.isSystemKeyspace(keyspace) && !keyspace.equals(Restore.KEYSPACE);
  }

  static List<KeyspaceMetadata> keyspaces() {
    return Schema.instance.distributedKeyspaces().stream().filter(it -> isOfUsers(it.name))
        .sorted(SchemaElement.NAME_COMPARATOR).toList();
  }

  static List<TableMetadata> tables(KeyspaceMetadata keyspace) {
    return keyspace.tables.stream().sorted(SchemaElement.NAME_COMPARATOR).toList();
  }

  void writeSchema(KeyspaceMetadata keyspace) throws IOException {
    var statements = new ArrayList<>(List.of(Site.alone(keyspace).toCqlString(false, true)));
    keyspace.types.sortedStream().forEach(it -> statements.add(it.toCqlString(false, true)));
    for (var table : tables(keyspace)) {
      if (table.isCompactTable() || !table.triggers.isEmpty())
        throw new IOException(table + " has COMPACT STORAGE or a trigger; use a plain table");
      statements.add(table.toCqlString(false, true));
      table.indexes.stream().map(it -> it.toCqlString(table, true)).sorted()
          .forEach(statements::add);
      keyspace.views.stream(table.id).map(it -> it.toCqlString(false, true)).sorted()
          .forEach(statements::add);
    }
    for (var statement : statements) put('Q', UTF_8.encode(statement));
  }

  /** Reads in token order. Retries with a smaller range, as tombstones can make a read fail. */
  void writeTable(TableMetadata table, int share, int shares) throws Exception {
    put('T', UTF_8.encode(table.keyspace), UTF_8.encode(table.name));
    send();
    largestRowBytes = 1;
    PagingState state = null;
    long width = Long.divideUnsigned(-1, shares), span = Long.MAX_VALUE, rows = 1;
    long from = Long.MIN_VALUE + share * width;
    long last = share == shares - 1 ? Long.MAX_VALUE : from + width;
    for (int failures = 0; from < last; ) {
      long to = Long.compareUnsigned(last - from, span) < 0 ? last : from + span;
      try {
        state = writePage(table, new Range<>(new LongToken(from), new LongToken(to)), state, rows);
      } catch (RequestExecutionException error) {
        if (++failures == 8) throw new IOException(table + " cannot be read: " + error);
        page.reset();
        span = Math.max(1, span / 16);
        rows = 1;
        Thread.sleep(1000L * (failures - 1));
        continue;
      }
      checkSchema();
      send();
      failures = 0;
      if (state == null && span <= Long.MAX_VALUE / 2) span *= 2;
      from = state == null ? to : table.partitioner.getToken(state.partitionKey).getLongValue() - 1;
      // Pages count rows, not bytes, and must fit the heap also when large rows follow small ones.
      rows = Math.max(1, Math.min(Math.min(2 * rows, HEAP >> 22), HEAP / 128 / largestRowBytes));
    }
  }

  /** Returns the paging state, or null at the end of the range. */
  PagingState writePage(TableMetadata table, Range<Token> range, PagingState after, long rows)
      throws IOException {
    var pager = PartitionRangeReadCommand.create(table, FBUtilities.nowInSeconds(),
        ColumnFilter.all(table), RowFilter.none(), DataLimits.NONE, DataRange.forTokenRange(range))
        .getPager(after, ProtocolVersion.CURRENT);
    try (var partitions = pager.fetchPage((int) rows, majority(table.keyspace, range.right),
        ClientState.forInternalCalls(), RequestTime.forImmediateExecution())) {
      while (partitions.hasNext())
        try (var partition = partitions.next()) {
          var key = partition.partitionKey().getKey();
          if (after == null || !key.equals(after.partitionKey)) {
            put('P', key);
            if (!partition.staticRow().isEmpty()) writeRow(key, partition.staticRow());
          }
          while (partition.hasNext()) writeRow(key, partition.next());
        }
    }
    if (pager.isExhausted()) return null;
    var at = pager.state(); // its remaining-row counter would run out after 2^31 rows
    return new PagingState(at.partitionKey, at.rowMark, Integer.MAX_VALUE, at.remainingInPartition);
  }

  /** QUORUM is unreachable if the replication factor is far above the number of members. */
  static ConsistencyLevel majority(String keyspace, Token token) {
    var strategy = Keyspace.open(keyspace).getReplicationStrategy();
    var metadata = Schema.instance.getKeyspaceMetadata(keyspace);
    if (Site.copies(metadata).size() > 1) // two data centers
      return Site.members().size() > 1 ? ConsistencyLevel.LOCAL_QUORUM : ConsistencyLevel.LOCAL_ONE;
    int copies = strategy.getNaturalReplicasForToken(token).size();
    if (copies > strategy.getReplicationFactor().allReplicas / 2) return ConsistencyLevel.QUORUM;
    if (copies < 2) return ConsistencyLevel.ONE;
    return copies == 2 ? ConsistencyLevel.TWO : ConsistencyLevel.THREE;
  }

  void writeRow(ByteBuffer key, Row row) throws IOException {
    int before = page.size();
    put(row.isStatic() ? 'S' : 'R', row.clustering().getBufferArray());
    var life = row.primaryKeyLivenessInfo();
    putTimes(life.timestamp(), life.ttl(), life.localExpirationTime());
    for (Cell<?> cell : row.cells()) {
      if (isCredential(key, cell.column())) continue;
      put('C', cell.column().name.bytes, cell.buffer());
      if (cell.column().isComplex()) putValue(cell.path().get(0));
      putTimes(cell.timestamp(), cell.ttl(), cell.localDeletionTime());
    }
    out.write('.');
    largestRowBytes = Math.max(largestRowBytes, page.size() - before);
  }

  /** Whether the column is a password hash, or an attribute that `found` sets on its roles. */
  static boolean isCredential(ByteBuffer key, ColumnMetadata column) {
    if (!column.ksName.equals("system_auth") || !column.cfName.equals("roles")) return false;
    String role = UTF_8.decode(key.duplicate()).toString(), name = column.name.toString();
    return ROLES.contains(role) ? !name.equals("member_of") : name.equals("salted_hash");
  }

  void put(char letter, ByteBuffer... values) throws IOException {
    out.write(letter);
    for (var value : values) putValue(value);
  }

  void putValue(ByteBuffer value) throws IOException {
    out.writeInt(value.remaining());
    out.write(ByteBufferUtil.getArray(value));
  }

  void putTimes(long written, int ttl, long expires) throws IOException {
    out.writeLong(written);
    out.writeInt(ttl);
    if (ttl != Cell.NO_TTL) out.writeLong(expires);
  }

  void send() throws IOException {
    if (page.size() == 0) return;
    digest.update(page.toByteArray());
    caller.writeInt(page.size());
    page.writeTo(caller);
    page.reset();
  }
}
