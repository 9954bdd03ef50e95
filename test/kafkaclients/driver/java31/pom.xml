<!-- The driver in ../java also runs with this client, which Spring Boot 2.7 brings. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>io.github.waxwing-mq.test</groupId>
  <artifactId>old-client</artifactId>
  <version>0</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-clients</artifactId>
      <version>3.1.2</version>
    </dependency>
  </dependencies>
</project>
