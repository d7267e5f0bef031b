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
 * Cassandra with a door for the verbs: a socket that only the member's own user can open. A line of
 * JSON names a method, of our classes or the server's own for operators, and its arguments.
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
    var door = ServerSocketChannel.open(StandardProtocolFamily.UNIX);
    door.bind(UnixDomainSocketAddress.of(socket));
    THREADS.submit(() -> {
      while (true) {
        SocketChannel caller = door.accept();
        THREADS.submit(() -> serve(caller));
      }
    });
    THREADS.scheduleWithFixedDelay(Backlot::maintain, 1, 1, TimeUnit.MINUTES);
    Site.configure();
    new Clients.Daemon().activate();
  }

  /** What takes long goes on without its caller: the same call later is told how it ended. */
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
        answer.put("error", "is under way");
      }
      // What was read is old later.
      boolean isWork = line.matches("\\[\"(repair|task|decommission|(remove|make)\\w+)\".*");
      if (call.isDone() || !isWork) CALLS.remove(line, call);
      Channels.newOutputStream(caller).write(JSON.writeValueAsBytes(answer));
    }
    return null;
  }

  /** A part of a backup or a restore, which ends with its caller: the exit code and a value. */
  static List<Object> stream(String[] words, InputStream in, DataOutputStream out) {
    int share = Integer.parseInt(words[3]), shares = Integer.parseInt(words[4]);
    boolean isBackup = words[0].equals("backup");
    try {
      if (isBackup) return List.of(0, new Backup(out).write(words[1], words[2], share, shares));
      return List.of(0, new Restore(in).take(words[1], share));
    } catch (Refusal error) {
      return List.of(error.code, error.getMessage());
    } catch (EOFException error) {
      return List.of(31, "the stream is cut short");
    } catch (Exception error) {
      int code = error instanceof RequestExecutionException ? 11 : isBackup ? 30 : 31;
      return List.of(code, error.getClass() == IOException.class ? error.getMessage() : "" + error);
    }
  }

  /** Before the server has registered itself, a look at it would start it in the wrong order. */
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

  /** As this user, whom roles need, or as nobody. Answers the rows of SELECT JSON. */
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

  /** The purpose tells it from an earlier one whose end nobody asked for. */
  public void repair(String keyspace, boolean primaryRange, String purpose) throws Exception {
    var options = new HashMap<>(Map.of("incremental", "false", "primaryRange", "" + primaryRange));
    if (Link.wanted != null) {
      int copies = Site.ownCopies(Schema.instance.getKeyspaceMetadata(keyspace));
      if (Math.min(copies, Site.members().size()) < 2) return;
      options.put("dataCenters", Site.NAME);
    }
    repairWhile(keyspace, options, () -> true);
  }

  /** A repair that has lost a message would wait for ever. */
  static void repairWhile(String keyspace, Map<String, String> options, BooleanSupplier isOfUse)
      throws Exception {
    int number = StorageService.instance.repairAsync(keyspace, options);
    for (List<String> status; number > 0; Thread.sleep(200)) {
      if (!isOfUse.getAsBoolean()) {
        StorageService.instance.forceTerminateAllRepairSessions();
        throw new CancellationException();
      }
      status = StorageService.instance.getParentRepairStatus(number);
      if (status == null && options.containsKey("hosts")) continue; // not begun: no proof yet
      if (status == null || status.get(0).equals("COMPLETED")) return;
      if (status.get(0).equals("FAILED")) throw new IllegalStateException("" + status);
    }
  }

  /** One of the manifest's `maintenance`, in all keyspaces. The purpose is as for `repair`. */
  public void task(String name, String purpose) throws Exception {
    var service = StorageService.instance;
    boolean isOfFiles = name.equals("upgradesstables");
    for (String it : isOfFiles ? service.getKeyspaces() : service.getNonLocalStrategyKeyspaces()) {
      int status = 0;
      if (isOfFiles) status = service.upgradeSSTables(it, true, 1);
      else if (name.equals("cleanup")) status = service.forceKeyspaceCleanup(1, it);
      else repair(it, true, purpose);
      if (status != 0) throw new IllegalStateException("it was given up in keyspace " + it);
    }
  }

  /**
   * Drops the data of members that came, and once a week, each member at an hour of its own, has
   * copies compared: else deleted records come back. Cassandra's own scheduler changes the schema,
   * which members of 5.0.6 do not understand.
   */
  static void maintain() {
    try {
      StorageService service = isLoading() ? null : StorageService.instance;
      if (service == null || !service.getOperationMode().equals("NORMAL")) return;
      var hosts = Site.hosts().keySet();
      if (Site.grows() || Site.isClosed()) return;
      // The image's own keyspaces get their copies first (`settle`).
      int copies = Site.ownCopies(Schema.instance.getKeyspaceMetadata("app"));
      if (copies < Math.min(3, hosts.size())) return;
      long week = TimeUnit.DAYS.toSeconds(7);
      long own = Math.floorMod(service.getLocalHostId().hashCode(), week);
      long turn = (System.currentTimeMillis() / 1000 + own) / week;
      for (var it : Schema.instance.distributedKeyspaces()) {
        if (Site.ownCopies(it) == 0) continue; // a cleanup would drop all
        if (isDue("cleaned", String.join(" ", hosts))) service.forceKeyspaceCleanup(1, it.name);
        if (isDue("compared", "" + turn)) new Backlot().repair(it.name, true, "");
      }
      Files.writeString(Path.of("/data/cassandra/cleaned"), String.join(" ", hosts));
      Files.writeString(Path.of("/data/cassandra/compared"), "" + turn);
    } catch (Exception error) {
      System.out.println("WARN  cleanup or repair is tried again in ten minutes: " + error);
      Uninterruptibles.sleepUninterruptibly(9, TimeUnit.MINUTES);
    }
  }

  /** Whether a note on the volume says something else. */
  static boolean isDue(String name, String now) throws Exception {
    Path note = Path.of("/data/cassandra", name);
    return Files.exists(note) && !Files.readString(note).equals(now);
  }
}
