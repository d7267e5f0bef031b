<configuration>
  <appender name="output" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%p %logger{0} %m%n</pattern></encoder>
  </appender>
  <root level="${logLevel}"><appender-ref ref="output"/></root>
  <!-- The lines about four-letter words would be one a second. -->
  <logger name="org.apache.zookeeper.server.NIOServerCnxn" level="warn"/>
  <logger name="org.apache.zookeeper.server.NettyServerCnxn" level="warn"/>
  <logger name="org.apache.zookeeper.server.command" level="warn"/>
  <!-- 3.9 would say at each connection that it trusts no certificates of clients. -->
  <logger name="org.apache.zookeeper.common.ClientX509Util" level="error"/>
</configuration>
