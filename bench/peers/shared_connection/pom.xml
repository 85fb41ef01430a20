<!-- bench/scripts/bench-pipelines gets the class path of Lettuce from this file. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>datacake</groupId>
  <artifactId>lettuce-peer</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>io.lettuce</groupId>
      <artifactId>lettuce-core</artifactId>
      <version>6.5.5.RELEASE</version>
    </dependency>
  </dependencies>
</project>
