<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>image</groupId><artifactId>mirror</artifactId><version>1</version>
  <properties><kafka.version>4.1.2</kafka.version></properties>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId>
      <artifactId>connect-mirror</artifactId><version>${kafka.version}</version></dependency>
    <dependency><groupId>org.apache.logging.log4j</groupId>
      <artifactId>log4j-slf4j-impl</artifactId><version>2.24.3</version></dependency>
  </dependencies>
</project>
