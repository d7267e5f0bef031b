<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>image</groupId><artifactId>zookeeper</artifactId><version>1</version>
  <properties><zookeeper.version>3.9.6</zookeeper.version></properties>
  <dependencies>
    <dependency><groupId>org.apache.zookeeper</groupId>
      <artifactId>zookeeper</artifactId><version>${zookeeper.version}</version></dependency>
    <dependency><groupId>io.dropwizard.metrics</groupId>
      <artifactId>metrics-core</artifactId><version>4.2.30</version></dependency>
    <dependency><groupId>org.xerial.snappy</groupId>
      <artifactId>snappy-java</artifactId><version>1.1.10.8</version></dependency>
    <dependency><groupId>io.prometheus.jmx</groupId>
      <artifactId>jmx_prometheus_javaagent</artifactId><version>1.0.1</version></dependency>
    <dependency><groupId>commons-cli</groupId><!-- for the shell -->
      <artifactId>commons-cli</artifactId><version>1.9.0</version></dependency>
    <dependency><groupId>ch.qos.logback</groupId><!-- not a dependency of 3.9 -->
      <artifactId>logback-classic</artifactId><version>1.3.15</version></dependency>
  </dependencies>
</project>
