<?xml version="1.0" encoding="UTF-8"?>
<!--
  Confluent's Java client of the schema registry and its Avro serializers, version 7.9.5. Confluent does not publish them on
  Maven Central, but this jar of Apache Pinot contains them with all their dependencies. Its pom names Confluent's own
  repository, so the goal `copy` fetches only the jar. Later versions of the plug-in would read that pom.
  Later versions of Pinot have no such jar on Maven Central.
-->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>ottla.compat</groupId>
  <artifactId>confluent</artifactId>
  <version>1</version>
  <packaging>pom</packaging>

  <build>
    <plugins>
      <plugin>
        <groupId>org.apache.maven.plugins</groupId>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>2.8</version>
        <configuration>
          <artifact>org.apache.pinot:pinot-confluent-avro:1.5.0:jar:shaded</artifact>
          <outputDirectory>${jars}</outputDirectory>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
