import org.apache.kafka.connect.mirror.IdentityReplicationPolicy;

/**
 * MirrorMaker's replication.policy.class. It preserves topic names, even of topics that look like
 * MirrorMaker's internal ones.
 */
public class TopicNames extends IdentityReplicationPolicy {
  private static final String JOURNAL = System.getProperty("backlot.journal");

  @Override public String formatRemoteTopic(String source, String topic) { return topic; }
  @Override public String upstreamTopic(String topic) { return topic; }
  @Override public String topicSource(String topic) { return "peer"; }
  @Override public boolean isHeartbeatsTopic(String topic) { return false; }
  @Override public boolean isInternalTopic(String topic) { return false; }
  @Override public String offsetSyncsTopic(String alias) { return JOURNAL + "_syncs"; }
  @Override public String checkpointsTopic(String alias) { return JOURNAL + "_checkpoints"; }
}
