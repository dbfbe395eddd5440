<?xml version="1.0" encoding="UTF-8"?>
<!-- Lists the jars of Serdes.java. The test copies them into one folder. Nothing is compiled here. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>compat</groupId>
  <artifactId>confluent</artifactId>
  <version>1</version>
  <packaging>pom</packaging>

  <dependencies>
    <!-- Confluent publishes nothing on Maven Central. This plugin of Apache Pinot contains its serializer 5.5.3. -->
    <dependency>
      <groupId>org.apache.pinot</groupId>
      <artifactId>pinot-protobuf</artifactId>
      <version>0.12.0</version>
      <classifier>shaded</classifier>
      <exclusions><exclusion><groupId>*</groupId><artifactId>*</artifactId></exclusion></exclusions>
    </dependency>
    <!-- Only for its validate.proto. -->
    <dependency>
      <groupId>build.buf</groupId>
      <artifactId>protovalidate</artifactId>
      <version>1.3.0</version>
      <exclusions><exclusion><groupId>*</groupId><artifactId>*</artifactId></exclusion></exclusions>
    </dependency>
  </dependencies>

  <build>
    <!-- Keeps Maven's output outside the repository. -->
    <directory>${java.io.tmpdir}/katomic-confluent-pom</directory>
  </build>
</project>
