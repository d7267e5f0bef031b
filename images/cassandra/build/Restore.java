import static java.nio.charset.StandardCharsets.UTF_8;
import static org.apache.cassandra.db.ConsistencyLevel.*;

import com.google.common.collect.Lists;
import java.io.*;
import java.nio.ByteBuffer;
import java.security.*;
import java.util.*;
import org.apache.cassandra.config.DatabaseDescriptor;
import org.apache.cassandra.cql3.*;
import org.apache.cassandra.cql3.statements.schema.AlterSchemaStatement;
import org.apache.cassandra.db.*;
import org.apache.cassandra.db.partitions.PartitionUpdate;
import org.apache.cassandra.db.rows.*;
import org.apache.cassandra.exceptions.RequestExecutionException;
import org.apache.cassandra.schema.*;
import org.apache.cassandra.service.*;
import org.apache.cassandra.service.disk.usage.DiskUsageBroadcaster;
import org.apache.cassandra.transport.Dispatcher.RequestTime;
import org.apache.cassandra.utils.FBUtilities;

/**
 * Writes backup streams into the ring. Writes are idempotent, because cells carry their timestamps
 * and counters carry their state instead of an increment.
 *
 * <p>KEYSPACE records that the ring was empty when the restore started, so all data belongs to the
 * restore. Each attempt recreates its table, which has one row per completed part. Completion is
 * stored in the table's comment, because every member has the schema however the ring changes.
 */
class Restore {
  static final String KEYSPACE = "backlot_restore", PARTS = KEYSPACE + ".parts";
  static final String NO_SNAPSHOT = " WITH allow_auto_snapshot = false";
  static final int HEAD = -1, BATCH_BYTES = 1 << 20;

  final MessageDigest digest = FBUtilities.newMessageDigest("SHA-256");
  final Map<ByteBuffer, PartitionUpdate.Builder> batch = new HashMap<>();
  final DataInputStream in;
  TableMetadata attempt, table;
  long batchBytes;

  Restore(InputStream caller) {
    in = new DataInputStream(new DigestInputStream(caller, digest));
  }

  /** Returns whether anything changed. */
  boolean take(String part, int share) throws Exception {
    // A member that applied the table drops late would revoke the permissions on the new tables.
    Backup.awaitSchema(part.equals("backup"));
    attempt = Schema.instance.getTableMetadata(KEYSPACE, "parts");
    if (attempt != null && attempt.params.comment.equals("ended")) {
      in.transferTo(OutputStream.nullOutputStream());
      return false;
    }
    if (part.equals("backup")) {
      begin();
      load(HEAD, "\\d+ [\\w-]+");
    } else if (part.equals("share")) {
      run("DELETE FROM " + PARTS + " WHERE share = " + share);
      load(share, label(HEAD) + " " + share);
    } else if (part.equals("end")) {
      for (int i = Integer.parseInt(label(HEAD).split(" ")[0]); i > 0; i--) label(i - 1);
      run("ALTER TABLE " + PARTS + " WITH comment = 'ended'");
      Backup.awaitSchema(false);
    } else throw new Backlot.Refusal(20, "unknown restore part: " + part);
    return true;
  }

  /** Whether clients have created nothing. Keyspaces of accounts and objects get recreated. */
  static boolean isEmpty() {
    var kept = Accounts.madeKeyspaces();
    kept.add("app");
    return Backup.keyspaces().stream().allMatch(it -> kept.contains(it.name)
            && it.tables.size() == 0 && !it.types.iterator().hasNext())
        && query("SELECT role FROM system_auth.roles").size() <= Backup.ROLES.size();
  }

  void begin() throws Exception {
    if (Link.isShared() || Link.isGuest())
      throw new Backlot.Refusal(20, "a restore would overwrite both sites. Delete the link first");
    var kept = Accounts.madeKeyspaces(); // an in-place restore already has its accounts
    kept.add("app");
    if (Schema.instance.getKeyspaceMetadata(KEYSPACE) == null) {
      var app = Schema.instance.getKeyspaceMetadata("app");
      if (!isEmpty())
        throw new Backlot.Refusal(23, "cannot restore over existing keyspaces, tables or roles");
      query(KeyspaceMetadata.create(KEYSPACE, app.params).toCqlString(false, true));
    }
    query("DROP TABLE IF EXISTS " + PARTS);
    query("CREATE TABLE " + PARTS + " (share int PRIMARY KEY, label text)" + NO_SNAPSHOT);
    attempt = Schema.instance.getTableMetadata(KEYSPACE, "parts");
    for (var keyspace : Backup.keyspaces()) {
      for (var view : keyspace.views) drop("MATERIALIZED VIEW " + view.metadata);
      for (var it : keyspace.tables) drop("TABLE " + it);
      for (var type : Lists.reverse(keyspace.types.sortedStream().toList()))
        run("DROP TYPE " + type.getCqlTypeName());
      if (!kept.contains(keyspace.name))
        run("DROP KEYSPACE " + ColumnIdentifier.maybeQuote(keyspace.name));
    }
    Backup.awaitSchema(true);
    for (var name : Backup.RIGHTS) { // the backup replaces all of them
      var rights = Schema.instance.getTableMetadata("system_auth", name);
      String key = rights.partitionKeyColumns().get(0).name.toString();
      for (var row : run("SELECT DISTINCT " + key + " FROM " + rights)) {
        if (name.equals("role_permissions") && row.getString(key).equals(Accounts.MAKER)) continue;
        boolean isOwn = name.equals("roles") && Backup.ROLES.contains(row.getString(key));
        String delete = isOwn ? "DELETE member_of FROM " : "DELETE FROM ";
        run(delete + rights + " WHERE " + key + " = ?", row.getBytes(key));
      }
    }
  }

  /** Drops without an automatic snapshot, which would use space that the next attempt needs. */
  void drop(String what) throws IOException {
    run("ALTER " + what + NO_SNAPSHOT);
    run("DROP " + what);
  }

  String label(int share) throws IOException {
    var rows = run("SELECT label FROM " + PARTS + " WHERE share = " + share);
    if (!rows.isEmpty()) return rows.one().getString("label");
    throw new Backlot.Refusal(30,
        (share == HEAD ? "the schema part" : "part " + share) + " of the backup was not restored");
  }

  void load(int share, String wanted) throws Exception {
    if (!Arrays.equals(in.readNBytes(Backup.FORMAT.length), Backup.FORMAT))
      throw new IOException("the backup is empty, or its format is not supported by this image");
    byte letter = in.readByte();
    String label = letter == 'L' ? text() : "0 rows"; // method `rows` has a single stream
    if (!label.matches(wanted)) throw new IOException("received the wrong part of the backup");
    ByteBuffer key = null;
    for (letter = letter == 'L' ? in.readByte() : letter; letter != 'E'; letter = in.readByte())
      switch (letter) {
        case 'Q' -> create(text());
        case 'T' -> open(text(), text());
        case 'P' -> key = value();
        case 'S', 'R' -> readRow(key, letter == 'S');
        default -> throw new IOException("the backup contains an unknown record type");
      }
    if (!Arrays.equals(digest.digest(), in.readNBytes(33)))
      throw new IOException("the backup is truncated or corrupt: checksum mismatch");
    send();
    run("INSERT INTO " + PARTS + " (share, label) VALUES (" + share + ", ?)", UTF_8.encode(label));
  }

  /** The stream is untrusted, so it may only create schema objects in user keyspaces. */
  void create(String text) throws IOException {
    if (text.startsWith("CREATE KEYSPACE"))
      text = text.replace("'" + Site.FIRST + "':", "'" + Site.NAME + "':");
    var statement = QueryProcessor.getStatement(text, ClientState.forInternalCalls());
    if (!text.matches("(?s)CREATE (KEYSPACE|TYPE|TABLE|(CUSTOM )?INDEX|MATERIALIZED VIEW) .*")
        || !Backup.isOfUsers(((AlterSchemaStatement) statement).keyspace()))
      throw new IOException("the backup contains a CQL statement that is not allowed");
    synchronized (Restore.class) {
      boolean hasViews = DatabaseDescriptor.getMaterializedViewsEnabled();
      DatabaseDescriptor.setMaterializedViewsEnabled(true); // the setting only limits new views
      try {
        run(text);
      } finally {
        DatabaseDescriptor.setMaterializedViewsEnabled(hasViews);
      }
    }
  }

  void open(String keyspace, String name) throws Exception {
    send();
    boolean isRights = keyspace.equals("system_auth") && Backup.RIGHTS.contains(name);
    if (isRights && table == null) Backup.awaitSchema(true); // the schema is complete by now
    table = Schema.instance.getTableMetadata(keyspace, name);
    if (table == null || !Backup.isOfUsers(keyspace) && !isRights)
      throw new IOException(
          "the backup has rows for an unexpected table: " + keyspace + "." + name);
  }

  void readRow(ByteBuffer key, boolean isStatic) throws Exception {
    var values = new ByteBuffer[isStatic ? 0 : table.comparator.size()];
    for (int i = 0; i < values.length; i++) values[i] = value();
    Clustering<?> place = values.length == 0 ? Clustering.EMPTY : Clustering.make(values);
    if (isStatic) place = Clustering.STATIC_CLUSTERING;
    var row = BTreeRow.unsortedBuilder();
    row.newRow(place);
    long written = written();
    int ttl = in.readInt();
    if (written != LivenessInfo.NO_TIMESTAMP)
      row.addPrimaryKeyLivenessInfo(LivenessInfo.withExpirationTime(written, ttl, expiry(ttl)));
    while (in.readByte() == 'C') {
      var column = table.getColumn(value());
      var value = value();
      var path = column.isComplex() ? CellPath.create(value()) : null;
      written = written();
      ttl = in.readInt();
      var cell = new BufferCell(column, written, ttl, expiry(ttl), value, path);
      if (batchBytes > BATCH_BYTES) { // a row can exceed the maximum mutation size
        add(key, row.build());
        row.newRow(place);
      }
      if (!Backup.isCredential(key, column)) row.addCell(cell);
    }
    batchBytes += BATCH_BYTES / 256; // fixed cost per row
    add(key, row.build());
  }

  void add(ByteBuffer key, Row row) throws Exception {
    var columns = table.regularAndStaticColumns();
    if (!row.isEmpty())
      batch.computeIfAbsent(key, it -> new PartitionUpdate.Builder(table, it, columns, 1)).add(row);
    if (batchBytes > BATCH_BYTES) send();
  }

  /** Writes at ALL so that no replica falls behind. Retries at quorum, as clients write. */
  void send() throws Exception {
    var updates = batch.values().stream().map(PartitionUpdate.Builder::build).toList();
    batch.clear();
    batchBytes = 0;
    var ring = StorageService.instance.getTokenMetadata().getAllMembers();
    if (ring.stream().anyMatch(DiskUsageBroadcaster.instance::isFull))
      throw new IOException("a member's volume is full. Raise spec.storage.size");
    for (int failures = 0; !updates.isEmpty(); Thread.sleep(1000L * failures++))
      try {
        checkAttempt();
        var token = updates.get(0).partitionKey().getToken();
        var level = failures == 0 ? ALL : Backup.majority(table.keyspace, token);
        var changes = updates.stream().map(Mutation::new).toList();
        StorageProxy.mutate(changes, level, RequestTime.forImmediateExecution());
        return;
      } catch (RequestExecutionException error) {
        if (failures == 8) throw error;
      }
  }

  /** An abandoned call may still be running when the next attempt starts. */
  void checkAttempt() throws IOException {
    var now = attempt == null ? null : Schema.instance.getTableMetadata(attempt.id);
    if (now == null || now.params.comment.equals("ended"))
      throw new Backlot.Refusal(30, "the restore was not started, or a newer attempt replaced it");
  }

  UntypedResultSet run(String statement, ByteBuffer... values) throws IOException {
    checkAttempt();
    return query(statement, values);
  }

  static UntypedResultSet query(String statement, ByteBuffer... values) {
    return QueryProcessor.process(statement, Site.local(QUORUM), List.of(values));
  }

  /** Permissions need a newer timestamp than their deletion by `begin`. */
  long written() throws IOException {
    long written = in.readLong();
    boolean isNow = written != LivenessInfo.NO_TIMESTAMP && table.keyspace.equals("system_auth");
    return isNow ? ClientState.forInternalCalls().getTimestamp() : written;
  }

  long expiry(int ttl) throws IOException {
    return ttl == Cell.NO_TTL ? Cell.NO_DELETION_TIME : in.readLong();
  }

  ByteBuffer value() throws IOException {
    int length = in.readInt();
    if (length < 0 || length > DatabaseDescriptor.getMaxMutationSize())
      throw new IOException("the backup is corrupt: invalid value length");
    var bytes = new byte[length];
    in.readFully(bytes);
    batchBytes += length + 32;
    return ByteBuffer.wrap(bytes);
  }

  String text() throws IOException {
    return UTF_8.decode(value()).toString();
  }
}
