import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.File;
import java.util.Map;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.connect.connector.policy.AllConnectorClientConfigOverridePolicy;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.mirror.IdentityReplicationPolicy;
import org.apache.kafka.connect.runtime.Worker;
import org.apache.kafka.connect.runtime.distributed.DistributedConfig;
import org.apache.kafka.connect.runtime.isolation.Plugins;
import org.apache.kafka.connect.runtime.standalone.StandaloneHerder;
import org.apache.kafka.connect.storage.KafkaOffsetBackingStore;
import org.apache.kafka.connect.util.FutureCallback;
import org.apache.kafka.connect.util.SharedTopicAdmin;

/**
 * Runs the MirrorMaker 2 connectors with the settings on standard input, and exits if one fails.
 * Kafka's launchers would keep running, and store either settings in a topic or offsets in a file.
 */
public class Mirror {
  /** Preserves topic names, even of topics that look like MirrorMaker's internal ones. */
  public static class Names extends IdentityReplicationPolicy {
    private static final String JOURNAL = System.getProperty("backlot.journal");

    @Override public String formatRemoteTopic(String source, String topic) { return topic; }
    @Override public String upstreamTopic(String topic) { return topic; }
    @Override public String topicSource(String topic) { return "peer"; }
    @Override public boolean isHeartbeatsTopic(String topic) { return false; }
    @Override public boolean isInternalTopic(String topic) { return false; }
    @Override public String offsetSyncsTopic(String alias) { return JOURNAL + "_syncs"; }
    @Override public String checkpointsTopic(String alias) { return JOURNAL + "_checkpoints"; }
  }

  /** The argument is the path of a file to create once the connectors are running. */
  public static void main(String[] arguments) {
    try {
      run(new ObjectMapper().readValue(System.in, new TypeReference<>() {}), arguments[0]);
    } catch (Throwable error) {
      error.printStackTrace();
      Runtime.getRuntime().halt(1);
    }
  }

  private static void run(Map<String, Map<String, String>> parts, String ready) throws Exception {
    var settings = parts.remove("worker");
    var plugins = new Plugins(settings);
    plugins.compareAndSwapWithDelegatingLoader();
    var config = new DistributedConfig(settings);
    var keys = new JsonConverter();
    keys.configure(Map.of("schemas.enable", "false"), true);
    var admin = new SharedTopicAdmin(config.originals());
    var offsets = new KafkaOffsetBackingStore(admin, () -> "mirror-", keys);
    offsets.configure(config);
    var policy = new AllConnectorClientConfigOverridePolicy();
    var worker = new Worker("mirror", Time.SYSTEM, plugins, config, offsets, policy);
    var herder = new StandaloneHerder(worker, config.kafkaClusterId(), policy);
    herder.start();
    Runtime.getRuntime().addShutdownHook(new Thread(herder::stop));
    for (var connector : parts.values()) {
      var started = new FutureCallback<Object>();
      herder.putConnectorConfig(connector.get("name"), connector, false, started::onCompletion);
      started.get();
    }
    new File(ready).createNewFile();
    for (; ; Thread.sleep(1000)) {
      for (var name : herder.connectors()) {
        var status = herder.connectorStatus(name);
        if (status.connector().state().equals("FAILED")
            || status.tasks().stream().anyMatch(it -> it.state().equals("FAILED"))) {
          throw new IllegalStateException(name + " has failed");
        }
      }
    }
  }
}
