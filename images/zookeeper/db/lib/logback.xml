<configuration>
  <appender name="output" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%p %logger{0} %m%n</pattern></encoder>
  </appender>
  <root level="${logLevel}"><appender-ref ref="output"/></root>
  <!-- Four-letter commands would log one line per second. -->
  <logger name="org.apache.zookeeper.server.NIOServerCnxn" level="warn"/>
  <logger name="org.apache.zookeeper.server.NettyServerCnxn" level="warn"/>
  <logger name="org.apache.zookeeper.server.command" level="warn"/>
  <!-- 3.9 would warn on every connection that it has no trust store for client certificates. -->
  <logger name="org.apache.zookeeper.common.ClientX509Util" level="error"/>
</configuration>
