import java.nio.ByteBuffer;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import org.apache.cassandra.cql3.*;
import org.apache.cassandra.cql3.statements.*;
import org.apache.cassandra.cql3.statements.schema.*;
import org.apache.cassandra.exceptions.*;
import org.apache.cassandra.schema.Schema;
import org.apache.cassandra.service.*;
import org.apache.cassandra.transport.Dispatcher.RequestTime;
import org.apache.cassandra.transport.messages.ResultMessage;
import org.apache.cassandra.utils.MD5Digest;

/** Restricts and rewrites client statements while linked. Has no effect without a link. */
public class Statements implements QueryHandler {
  static final Pattern PEERS = Pattern.compile("(?i)SELECT [\\w*, ]+ FROM system\\.peers(_v2)?");
  /** The number of schema and role changes in progress. */
  static final AtomicInteger CHANGES = new AtomicInteger();

  /** Hides remote members from drivers, because their addresses are not valid at this site. */
  @Override
  public CQLStatement parse(String text, QueryState state, QueryOptions options) {
    if (Link.wanted != null && PEERS.matcher(text).matches())
      text += " WHERE data_center = '" + Site.NAME + "' ALLOW FILTERING";
    return QueryProcessor.instance.parse(text, state, options);
  }

  static ResultMessage guard(CQLStatement it, QueryState state, Supplier<ResultMessage> work) {
    if (it instanceof SelectStatement || it instanceof UseStatement
        || it instanceof DescribeStatement) return work.get();
    boolean isOfRows = it instanceof ModificationStatement || it instanceof BatchStatement;
    if (!isOfRows) CHANGES.incrementAndGet();
    try {
      if (Link.isFenced())
        throw new UnauthorizedException("User has no MODIFY permission while fenced by a link");
      var by = state.getClientState();
      if (it instanceof AlterSchemaStatement change && Guest.isParting())
        checkChangesNothing(change, by, Guest.PARTING);
      else if (it instanceof CreateKeyspaceStatement || it instanceof AlterKeyspaceStatement)
        checkCopies((AlterSchemaStatement) it);
      else if (it instanceof AlterSchemaStatement change && Link.isGuest() && !Link.hasMerged)
        // If both sides created a table during a partition, one would be dropped with its rows.
        checkChangesNothing(change, by, "Cannot change the schema while the source is unreachable");
      return work.get();
    } finally {
      if (!isOfRows) CHANGES.decrementAndGet();
    }
  }

  static void checkChangesNothing(AlterSchemaStatement it, ClientState by, String refusal) {
    it.authorize(by);
    it.validate(by);
    var before = Schema.instance.distributedKeyspaces();
    if (!it.apply(before).equals(before)) throw new InvalidRequestException(refusal);
  }

  /** Rejects statements that remove a site's replicas or spread one replica set over both. */
  static void checkCopies(AlterSchemaStatement it) {
    if (!Link.isShared()) return;
    var before = Schema.instance.getKeyspaceMetadata(it.keyspace());
    if (before != null && it instanceof CreateKeyspaceStatement) return; // it changes nothing
    Link.checkKeyspacesMayChange();
    Map<String, Map<String, String>> given = Tunnel.field(Tunnel.field(it, "attrs"), "properties");
    var copies = given.get("replication");
    if (copies == null) return;
    if (!("" + copies.get("class")).endsWith("NetworkTopologyStrategy"))
      throw new InvalidRequestException("A linked database requires NetworkTopologyStrategy");
    if (before == null && copies.size() > 1 && !copies.containsKey("replication_factor"))
      Site.usualCopies().forEach(copies::putIfAbsent);
    if (before == null) return;
    Site.copies(before).forEach((name, number) -> {
      if (!("" + copies.get(name)).matches(name.equals(Site.NAME) ? "[1-9]\\d*" : number))
        throw new InvalidRequestException("While linked, specify both replication factors and"
            + " change only the local one: " + name + " currently has " + number);
    });
  }

  @Override
  public ResultMessage process(CQLStatement it, QueryState state, QueryOptions options,
      Map<String, ByteBuffer> more, RequestTime time) {
    return guard(it, state,
        () -> QueryProcessor.instance.process(it, state, options, more, time));
  }

  @Override
  public ResultMessage processPrepared(CQLStatement it, QueryState state, QueryOptions options,
      Map<String, ByteBuffer> more, RequestTime time) {
    return guard(it, state,
        () -> QueryProcessor.instance.processPrepared(it, state, options, more, time));
  }

  @Override
  public ResultMessage processBatch(BatchStatement it, QueryState state, BatchQueryOptions options,
      Map<String, ByteBuffer> more, RequestTime time) {
    return guard(it, state,
        () -> QueryProcessor.instance.processBatch(it, state, options, more, time));
  }

  @Override
  public ResultMessage.Prepared prepare(String text, ClientState by, Map<String, ByteBuffer> more) {
    return QueryProcessor.instance.prepare(text, by, more);
  }

  @Override
  public Prepared getPrepared(MD5Digest id) {
    return QueryProcessor.instance.getPrepared(id);
  }
}
