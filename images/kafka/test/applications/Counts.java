import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Properties;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;

/**
 * Counts events with Kafka Streams and exactly-once processing, through a repartition topic. Exits
 * if the committed count differs from the number of events, also across a restore.
 */
public class Counts {
  private static final String INPUT = "shop-events", OUTPUT = "shop-counts";

  private static Properties binding() throws Exception {
    var properties = new Properties();
    try (var files = Files.list(Path.of("/bindings/db"))) {
      for (var file : files.toList()) {
        var key = file.getFileName().toString();
        if (key.matches("(bootstrap|security|sasl|ssl)\\..*")) {
          properties.put(key, Files.readString(file));
        }
      }
    }
    properties.put("ssl.truststore.location", "/bindings/db/ca.crt");
    return properties;
  }

  private static void createTopics() throws Exception {
    try (var admin = Admin.create(binding())) {
      for (var name : List.of(INPUT, OUTPUT)) {
        try {
          var topic = new NewTopic(name, Optional.of(1), Optional.empty());
          admin.createTopics(List.of(topic)).all().get();
        } catch (ExecutionException error) {
          if (!(error.getCause() instanceof TopicExistsException)) throw error;
        }
      }
    }
  }

  public static void main(String[] arguments) throws Exception {
    createTopics();
    var builder = new StreamsBuilder();
    var text = Serdes.String();
    builder.stream(INPUT, Consumed.with(text, text))
        .groupBy((key, value) -> "all", Grouped.with(text, text))
        .count()
        .toStream()
        .to(OUTPUT);
    var options = binding();
    options.put("application.id", "shop-counter");
    options.put("processing.guarantee", "exactly_once_v2");
    new KafkaStreams(builder.build(), options).start();

    var producer = new KafkaProducer<>(binding(), new StringSerializer(), new StringSerializer());
    var reading = binding();
    reading.put("isolation.level", "read_committed");
    var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new LongDeserializer());
    consumer.assign(List.of(new TopicPartition(OUTPUT, 0)));
    consumer.seekToBeginning(List.of());
    for (long count = 0; ; Thread.sleep(1000)) {
      var event = new ProducerRecord<String, String>(INPUT, UUID.randomUUID().toString());
      long events = producer.send(event).get().offset() + 1;
      while (count < events) {
        for (var record : consumer.poll(Duration.ofSeconds(1))) count = record.value();
      }
      if (count > events) {
        System.out.println("counted " + count + " of " + events + " events");
        System.exit(1);
      }
      System.out.println("ok " + count);
    }
  }
}
