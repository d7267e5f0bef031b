import java.nio.ByteBuffer;
import java.util.Map;
import org.apache.cassandra.cql3.BatchQueryOptions;
import org.apache.cassandra.cql3.CQLStatement;
import org.apache.cassandra.cql3.QueryHandler;
import org.apache.cassandra.cql3.QueryOptions;
import org.apache.cassandra.cql3.QueryProcessor;
import org.apache.cassandra.cql3.statements.BatchStatement;
import org.apache.cassandra.cql3.statements.schema.CreateIndexStatement;
import org.apache.cassandra.exceptions.InvalidRequestException;
import org.apache.cassandra.schema.IndexMetadata;
import org.apache.cassandra.schema.Keyspaces;
import org.apache.cassandra.schema.Schema;
import org.apache.cassandra.schema.TableMetadata;
import org.apache.cassandra.service.ClientState;
import org.apache.cassandra.service.QueryState;
import org.apache.cassandra.transport.Dispatcher.RequestTime;
import org.apache.cassandra.transport.messages.ResultMessage;
import org.apache.cassandra.utils.MD5Digest;

/**
 * The server's cassandra.custom_query_handler_class. It rejects an index whose name does not fit in
 * a file name, and passes everything else to the default handler. Cassandra 5.0 accepts such an
 * index, and then every member exits and cannot restart (ADR 89).
 */
public class IndexNameCheck implements QueryHandler {
  /** A file name has at most 255 bytes, of which a storage-attached index adds fewer than 75. */
  private static final int MAX_NAME_LENGTH = 180;

  private static void check(CQLStatement statement, ClientState client) {
    if (!(statement instanceof CreateIndexStatement create)) {
      return;
    }
    // Errors must not reveal the schema to a client that may not alter the table.
    create.authorize(client);
    create.validate(client);
    // This changes nothing. It also yields the name that Cassandra generates for an unnamed index.
    Keyspaces before = Schema.instance.distributedKeyspaces();
    String keyspace = create.keyspace();
    for (TableMetadata table : create.apply(before).getNullable(keyspace).tables) {
      for (IndexMetadata index : table.indexes) {
        int length = index.name.length();
        if (length > MAX_NAME_LENGTH && !before.getNullable(keyspace).hasIndex(index.name)) {
          throw new InvalidRequestException(String.format(
              "The name of index %s has %d characters. Give the index a name of at most %d",
              index.name, length, MAX_NAME_LENGTH));
        }
      }
    }
  }

  @Override
  public ResultMessage process(CQLStatement statement, QueryState state, QueryOptions options,
      Map<String, ByteBuffer> payload, RequestTime time) {
    check(statement, state.getClientState());
    return QueryProcessor.instance.process(statement, state, options, payload, time);
  }

  @Override
  public ResultMessage processPrepared(CQLStatement statement, QueryState state,
      QueryOptions options, Map<String, ByteBuffer> payload, RequestTime time) {
    check(statement, state.getClientState());
    return QueryProcessor.instance.processPrepared(statement, state, options, payload, time);
  }

  @Override
  public ResultMessage processBatch(BatchStatement batch, QueryState state,
      BatchQueryOptions options, Map<String, ByteBuffer> payload, RequestTime time) {
    return QueryProcessor.instance.processBatch(batch, state, options, payload, time);
  }

  @Override
  public CQLStatement parse(String query, QueryState state, QueryOptions options) {
    return QueryProcessor.instance.parse(query, state, options);
  }

  @Override
  public ResultMessage.Prepared prepare(
      String query, ClientState client, Map<String, ByteBuffer> payload) {
    return QueryProcessor.instance.prepare(query, client, payload);
  }

  @Override
  public Prepared getPrepared(MD5Digest id) {
    return QueryProcessor.instance.getPrepared(id);
  }
}
