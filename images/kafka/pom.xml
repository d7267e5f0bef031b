<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>image</groupId><artifactId>kafka</artifactId><version>1</version>
  <properties><kafka.version>4.1.2</kafka.version></properties>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId>
      <artifactId>kafka_2.13</artifactId><version>${kafka.version}</version></dependency>
    <dependency><groupId>org.apache.logging.log4j</groupId>
      <artifactId>log4j-slf4j-impl</artifactId><version>2.24.3</version></dependency>
    <dependency><groupId>io.prometheus.jmx</groupId>
      <artifactId>jmx_prometheus_javaagent</artifactId><version>1.0.1</version></dependency>
    <dependency><groupId>org.apache.kafka</groupId><!-- for the shell, without Connect -->
      <artifactId>kafka-tools</artifactId><version>${kafka.version}</version><exclusions>
      <exclusion><groupId>*</groupId><artifactId>*</artifactId></exclusion></exclusions>
    </dependency>
  </dependencies>
</project>
