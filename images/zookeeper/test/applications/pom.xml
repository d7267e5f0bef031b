<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>image</groupId><artifactId>applications</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.zookeeper</groupId>
      <artifactId>zookeeper</artifactId><version>3.9.6</version></dependency>
    <dependency><groupId>org.apache.curator</groupId>
      <artifactId>curator-recipes</artifactId><version>5.9.0</version></dependency>
  </dependencies>
</project>
