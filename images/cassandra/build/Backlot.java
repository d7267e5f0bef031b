import com.fasterxml.jackson.databind.ObjectMapper;
import com.google.common.base.Throwables;
import com.google.common.util.concurrent.*;
import java.io.*;
import java.lang.management.ManagementFactory;
import java.net.*;
import java.nio.channels.*;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.BooleanSupplier;
import javax.management.ObjectName;
import org.apache.cassandra.auth.AuthenticatedUser;
import org.apache.cassandra.cql3.*;
import org.apache.cassandra.db.ConsistencyLevel;
import org.apache.cassandra.exceptions.RequestExecutionException;
import org.apache.cassandra.schema.Schema;
import org.apache.cassandra.service.*;
import org.apache.cassandra.transport.Dispatcher.RequestTime;
import org.apache.cassandra.transport.messages.ResultMessage;

/**
 * Starts Cassandra with a control socket for the verbs, which only the member's OS user can open. A
 * request is a JSON line with a method name and arguments. The method belongs to one of these
 * classes or to Cassandra's management API.
 */
public class Backlot {
  static final ObjectMapper JSON = new ObjectMapper();
  static final Map<String, Future<Object>> CALLS = new ConcurrentHashMap<>();
  static final ScheduledExecutorService THREADS =
      Executors.newScheduledThreadPool(16, new ThreadFactoryBuilder().setDaemon(true).build());

  /** Ends a verb with this exit code. */
  static class Refusal extends IOException {
    final int code;

    Refusal(int code, String message) {
      super(message);
      this.code = code;
    }
  }

  public static void main(String[] args) throws Exception {
    Path socket = Path.of("/run/db/backlot");
    Files.deleteIfExists(socket);
    var listener = ServerSocketChannel.open(StandardProtocolFamily.UNIX);
    listener.bind(UnixDomainSocketAddress.of(socket));
    THREADS.submit(() -> {
      while (true) {
        SocketChannel caller = listener.accept();
        THREADS.submit(() -> serve(caller));
      }
    });
    THREADS.scheduleWithFixedDelay(Backlot::maintain, 1, 1, TimeUnit.MINUTES);
    Site.configure();
    new Clients.Daemon().activate();
  }

  /** Long calls continue in the background. Repeating the request returns their result. */
  static Void serve(SocketChannel caller) throws Exception {
    try (caller) {
      var in = new BufferedInputStream(Channels.newInputStream(caller), 1 << 16);
      String line = new DataInputStream(in).readLine();
      if (line.matches("\\[\"(backup|restore)\".*")) {
        var out = new DataOutputStream(Channels.newOutputStream(caller));
        var end = stream(JSON.readValue(line, String[].class), in, out);
        out.writeInt(0);
        out.write(JSON.writeValueAsBytes(end));
        out.write('\n');
        return null;
      }
      var call = CALLS.computeIfAbsent(line, key -> THREADS.submit(() -> call(line)));
      Map<String, Object> answer = new HashMap<>();
      try {
        answer.put("value", call.get(3, TimeUnit.SECONDS));
      } catch (ExecutionException error) {
        answer.put("error", Throwables.getRootCause(error).toString());
      } catch (TimeoutException late) {
        answer.put("error", "is in progress");
      }
      // Do not keep the results of reads, which would be stale.
      boolean isWork = line.matches("\\[\"(repair|task|decommission|(remove|make)\\w+)\".*");
      if (call.isDone() || !isWork) CALLS.remove(line, call);
      Channels.newOutputStream(caller).write(JSON.writeValueAsBytes(answer));
    }
    return null;
  }

  /** Runs a backup or restore part until the caller disconnects. Returns exit code and value. */
  static List<Object> stream(String[] words, InputStream in, DataOutputStream out) {
    int share = Integer.parseInt(words[3]), shares = Integer.parseInt(words[4]);
    boolean isBackup = words[0].equals("backup");
    try {
      if (isBackup) return List.of(0, new Backup(out).write(words[1], words[2], share, shares));
      return List.of(0, new Restore(in).take(words[1], share));
    } catch (Refusal error) {
      return List.of(error.code, error.getMessage());
    } catch (EOFException error) {
      return List.of(31, "the backup stream is truncated");
    } catch (Exception error) {
      int code = error instanceof RequestExecutionException ? 11 : isBackup ? 30 : 31;
      return List.of(code, error.getClass() == IOException.class ? error.getMessage() : "" + error);
    }
  }

  /** Accessing StorageService before it is registered would initialize it out of order. */
  static boolean isLoading() throws Exception {
    var name = new ObjectName("org.apache.cassandra.db:type=StorageService");
    return !ManagementFactory.getPlatformMBeanServer().isRegistered(name);
  }

  static Object call(String line) throws Exception {
    Object[] words = JSON.readValue(line, Object[].class);
    if (isLoading()) return null;
    for (Object target : List.of(new Backlot(), new Clients(), new Accounts(), new Secrets(),
        new Site(), new Link(), StorageService.instance, StorageProxy.instance))
      for (var method : target.getClass().getMethods())
        if (method.getName().equals(words[0]) && method.getParameterCount() == words.length - 1) {
          var arguments = new Object[words.length - 1];
          for (int i = 0; i < arguments.length; i++)
            arguments[i] = JSON.convertValue(words[i + 1], method.getParameterTypes()[i]);
          return method.invoke(target, arguments);
        }
    throw new NoSuchMethodException(line);
  }

  /**
   * Runs a statement as `user`, which role statements require, or internally if `user` is empty.
   * Returns the rows of SELECT JSON.
   */
  public List<String> cql(String user, String statement) {
    var client = ClientState.forInternalCalls();
    if (!user.isEmpty()) {
      client = ClientState.forExternalCalls(new InetSocketAddress("127.0.0.1", 0));
      client.login(new AuthenticatedUser(user));
    }
    var result = QueryProcessor.process(statement, Site.local(ConsistencyLevel.ONE),
        new QueryState(client), RequestTime.forImmediateExecution());
    List<String> rows = new ArrayList<>();
    if (result instanceof ResultMessage.Rows)
      for (var row : UntypedResultSet.create(((ResultMessage.Rows) result).result))
        rows.add(row.getString("[json]"));
    return rows;
  }

  /** `purpose` distinguishes this call from an earlier one whose result was never collected. */
  public void repair(String keyspace, boolean primaryRange, String purpose) throws Exception {
    var options = new HashMap<>(Map.of("incremental", "false", "primaryRange", "" + primaryRange));
    if (Link.wanted != null) {
      int copies = Site.ownCopies(Schema.instance.getKeyspaceMetadata(keyspace));
      if (Math.min(copies, Site.members().size()) < 2) return;
      options.put("dataCenters", Site.NAME);
    }
    repairWhile(keyspace, options, () -> true);
  }

  /** Cancels the repair when the condition is false. A lost message would make it hang forever. */
  static void repairWhile(String keyspace, Map<String, String> options, BooleanSupplier isOfUse)
      throws Exception {
    int number = StorageService.instance.repairAsync(keyspace, options);
    for (List<String> status; number > 0; Thread.sleep(200)) {
      if (!isOfUse.getAsBoolean()) {
        StorageService.instance.forceTerminateAllRepairSessions();
        throw new CancellationException();
      }
      status = StorageService.instance.getParentRepairStatus(number);
      if (status == null && options.containsKey("hosts")) continue; // not started yet
      if (status == null || status.get(0).equals("COMPLETED")) return;
      if (status.get(0).equals("FAILED")) throw new IllegalStateException("" + status);
    }
  }

  /** Runs a maintenance task from the manifest on all keyspaces. For `purpose`, see `repair`. */
  public void task(String name, String purpose) throws Exception {
    var service = StorageService.instance;
    boolean isOfFiles = name.equals("upgradesstables");
    for (String it : isOfFiles ? service.getKeyspaces() : service.getNonLocalStrategyKeyspaces()) {
      int status = 0;
      if (isOfFiles) status = service.upgradeSSTables(it, true, 1);
      else if (name.equals("cleanup")) status = service.forceKeyspaceCleanup(1, it);
      else repair(it, true, purpose);
      if (status != 0) throw new IllegalStateException("aborted in keyspace " + it);
    }
  }

  /**
   * Runs cleanup after members join, and a weekly repair at a different time on each member.
   * Without repair, deleted rows can reappear. Cassandra's own repair scheduler makes a schema
   * change that 5.0.6 members do not support.
   */
  static void maintain() {
    try {
      StorageService service = isLoading() ? null : StorageService.instance;
      if (service == null || !service.getOperationMode().equals("NORMAL")) return;
      var hosts = Site.hosts().keySet();
      if (Site.grows() || Site.isClosed()) return;
      // Wait until `settle` has raised the replication factor of the managed keyspaces.
      int copies = Site.ownCopies(Schema.instance.getKeyspaceMetadata("app"));
      if (copies < Math.min(3, hosts.size())) return;
      long week = TimeUnit.DAYS.toSeconds(7);
      long own = Math.floorMod(service.getLocalHostId().hashCode(), week);
      long turn = (System.currentTimeMillis() / 1000 + own) / week;
      for (var it : Schema.instance.distributedKeyspaces()) {
        if (Site.ownCopies(it) == 0) continue; // cleanup would delete all local data
        if (isDue("cleaned", String.join(" ", hosts))) service.forceKeyspaceCleanup(1, it.name);
        if (isDue("compared", "" + turn)) new Backlot().repair(it.name, true, "");
      }
      Files.writeString(Path.of("/data/cassandra/cleaned"), String.join(" ", hosts));
      Files.writeString(Path.of("/data/cassandra/compared"), "" + turn);
    } catch (Exception error) {
      System.out.println("WARN  cleanup or repair failed; retrying in 10 minutes: " + error);
      Uninterruptibles.sleepUninterruptibly(9, TimeUnit.MINUTES);
    }
  }

  /** Whether the state file exists and has a different value. */
  static boolean isDue(String name, String now) throws Exception {
    Path note = Path.of("/data/cassandra", name);
    return Files.exists(note) && !Files.readString(note).equals(now);
  }
}
