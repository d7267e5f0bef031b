<configuration>
  <appender name="OUT" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%-5level [%thread] %date{ISO8601} %F:%L - %msg%n</pattern></encoder>
  </appender>
  <!-- Read by relocation.py. -->
  <appender name="STARTUP" class="ch.qos.logback.core.FileAppender">
    <file>/run/db/startup-errors</file>
    <append>false</append>
    <filter class="ch.qos.logback.classic.filter.ThresholdFilter"><level>ERROR</level></filter>
    <encoder><pattern>%msg %ex{1}%n</pattern></encoder>
  </appender>
  <logger name="org.apache.cassandra.service.CassandraDaemon"><appender-ref ref="STARTUP"/></logger>
  <!-- For corruptionMessages. Cassandra logs the same exceptions for errors that it tolerates. -->
  <appender name="FATAL" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%replace(%ex{1}){'^(?=.*CommitLogRead)', 'FATAL '}%nopex</pattern></encoder>
  </appender>
  <logger name="org.apache.cassandra.utils.JVMStabilityInspector">
    <appender-ref ref="FATAL"/>
  </logger>
  <root level="${logLevel:-INFO}"><appender-ref ref="OUT"/></root>
</configuration>
