<!-- bench/scripts/bench-keyspaces gets the class path of Cassandra from this file. The server includes the driver. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>datacake</groupId>
  <artifactId>cassandra-peer</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.cassandra</groupId>
      <artifactId>cassandra-all</artifactId>
      <version>5.0.9</version>
    </dependency>
  </dependencies>
</project>
