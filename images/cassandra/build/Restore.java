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
 * Writes the streams of Backup into the ring. Cells bring their times, and counters their state
 * instead of a sum to add, so every write can be repeated.
 *
 * <p>KEYSPACE says that the ring was empty when a restore began, so that all in it is of that. Each
 * attempt makes the table in it anew, with a row for each part that came whole. The end is that
 * table's comment: every member has the schema, however the ring changes later.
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

  /** Answers whether anything was changed. */
  boolean take(String part, int share) throws Exception {
    // A member that learned of dropped tables later would revoke the rights on the new ones.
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
    } else throw new Backlot.Refusal(20, "there is no part " + part);
    return true;
  }

  /** Whether clients have made nothing. Keyspaces of accounts and objects are made again. */
  static boolean isEmpty() {
    var kept = Accounts.madeKeyspaces();
    kept.add("app");
    return Backup.keyspaces().stream().allMatch(it -> kept.contains(it.name)
            && it.tables.size() == 0 && !it.types.iterator().hasNext())
        && query("SELECT role FROM system_auth.roles").size() <= Backup.ROLES.size();
  }

  void begin() throws Exception {
    if (Link.isShared() || Link.isGuest())
      throw new Backlot.Refusal(20, "a restore would change both ends: delete the link first");
    var kept = Accounts.madeKeyspaces(); // a restore in place has its accounts from the start
    kept.add("app");
    if (Schema.instance.getKeyspaceMetadata(KEYSPACE) == null) {
      var app = Schema.instance.getKeyspaceMetadata("app");
      if (!isEmpty())
        throw new Backlot.Refusal(23, "the ring has keyspaces, tables or roles of no restore");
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
    for (var name : Backup.RIGHTS) { // the backup brings all of them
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

  /** A snapshot would take the room that the next attempt needs. */
  void drop(String what) throws IOException {
    run("ALTER " + what + NO_SNAPSHOT);
    run("DROP " + what);
  }

  String label(int share) throws IOException {
    var rows = run("SELECT label FROM " + PARTS + " WHERE share = " + share);
    if (!rows.isEmpty()) return rows.one().getString("label");
    throw new Backlot.Refusal(30, (share == HEAD ? "the head" : "share " + share) + " is missing");
  }

  void load(int share, String wanted) throws Exception {
    if (!Arrays.equals(in.readNBytes(Backup.FORMAT.length), Backup.FORMAT))
      throw new IOException("the stream is empty, or no backup that this image can read");
    byte letter = in.readByte();
    String label = letter == 'L' ? text() : "0 rows"; // which has no shares, but all in one
    if (!label.matches(wanted)) throw new IOException("the stream is not the part that is due");
    ByteBuffer key = null;
    for (letter = letter == 'L' ? in.readByte() : letter; letter != 'E'; letter = in.readByte())
      switch (letter) {
        case 'Q' -> create(text());
        case 'T' -> open(text(), text());
        case 'P' -> key = value();
        case 'S', 'R' -> readRow(key, letter == 'S');
        default -> throw new IOException("the backup has a record of an unknown kind");
      }
    if (!Arrays.equals(digest.digest(), in.readNBytes(33)))
      throw new IOException("the stream is cut short or damaged");
    send();
    run("INSERT INTO " + PARTS + " (share, label) VALUES (" + share + ", ?)", UTF_8.encode(label));
  }

  /** Whoever made the stream gets no other statement run, and no other table written. */
  void create(String text) throws IOException {
    if (text.startsWith("CREATE KEYSPACE"))
      text = text.replace("'" + Site.FIRST + "':", "'" + Site.NAME + "':");
    var statement = QueryProcessor.getStatement(text, ClientState.forInternalCalls());
    if (!text.matches("(?s)CREATE (KEYSPACE|TYPE|TABLE|(CUSTOM )?INDEX|MATERIALIZED VIEW) .*")
        || !Backup.isOfUsers(((AlterSchemaStatement) statement).keyspace()))
      throw new IOException("the backup has a statement that no backup has");
    synchronized (Restore.class) {
      boolean hasViews = DatabaseDescriptor.getMaterializedViewsEnabled();
      DatabaseDescriptor.setMaterializedViewsEnabled(true); // the setting is about new ones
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
    if (isRights && table == null) Backup.awaitSchema(true); // they follow the statements
    table = Schema.instance.getTableMetadata(keyspace, name);
    if (table == null || !Backup.isOfUsers(keyspace) && !isRights)
      throw new IOException("the backup has rows for " + keyspace + "." + name);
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
      if (batchBytes > BATCH_BYTES) { // a row can have grown beyond what one write may hold
        add(key, row.build());
        row.newRow(place);
      }
      if (!Backup.isCredential(key, column)) row.addCell(cell);
    }
    batchBytes += BATCH_BYTES / 256; // the work that a row is, however small
    add(key, row.build());
  }

  void add(ByteBuffer key, Row row) throws Exception {
    var columns = table.regularAndStaticColumns();
    if (!row.isEmpty())
      batch.computeIfAbsent(key, it -> new PartitionUpdate.Builder(table, it, columns, 1)).add(row);
    if (batchBytes > BATCH_BYTES) send();
  }

  /** Waits for all copies, so that none falls behind; failing that for a majority, like clients. */
  void send() throws Exception {
    var updates = batch.values().stream().map(PartitionUpdate.Builder::build).toList();
    batch.clear();
    batchBytes = 0;
    var ring = StorageService.instance.getTokenMetadata().getAllMembers();
    if (ring.stream().anyMatch(DiskUsageBroadcaster.instance::isFull))
      throw new IOException("a volume is full: make it larger (spec.storage.size)");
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

  /** A call whose caller is gone may still be at work when the next attempt begins. */
  void checkAttempt() throws IOException {
    var now = attempt == null ? null : Schema.instance.getTableMetadata(attempt.id);
    if (now == null || now.params.comment.equals("ended"))
      throw new Backlot.Refusal(30, "no restore has begun, or another one has");
  }

  UntypedResultSet run(String statement, ByteBuffer... values) throws IOException {
    checkAttempt();
    return query(statement, values);
  }

  static UntypedResultSet query(String statement, ByteBuffer... values) {
    return QueryProcessor.process(statement, Site.local(QUORUM), List.of(values));
  }

  /** Rights must be younger than their deletion by `begin`. */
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
      throw new IOException("the stream is damaged");
    var bytes = new byte[length];
    in.readFully(bytes);
    batchBytes += length + 32;
    return ByteBuffer.wrap(bytes);
  }

  String text() throws IOException {
    return UTF_8.decode(value()).toString();
  }
}
