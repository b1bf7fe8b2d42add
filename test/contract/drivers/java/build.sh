#!/usr/bin/env bash
# Builds .local/drivers/java, the driver of the Java client (test/support/clients/driver.ts), unless its sources are unchanged.
set -euo pipefail
cd "$(dirname "$0")/../../../.."

driver=.local/drivers/java
files=$driver-files
sources=$(find client/java/pom.xml client/java/src test/contract/drivers/java -type f | sort | xargs cksum)
[[ -x $driver && $(cat "$files/sources" 2>/dev/null) == "$sources" ]] && exit

echo "Building $driver"
rm -rf "$driver" "$files"
# Tests share the processors with their nodes, so the JVM gets no optimizing compiler and no parallel collector.
light="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
MAVEN_OPTS="$light ${MAVEN_OPTS:-}" mvn --batch-mode --quiet --file client/java clean compile \
  dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$PWD/$files/lib"
# For test/contract/java.ts.
MAVEN_OPTS="$light ${MAVEN_OPTS:-}" mvn --batch-mode --quiet --file client/java dependency:copy \
  -Dartifact=com.fasterxml.jackson.core:jackson-annotations:2.23 -DoutputDirectory="$PWD/$files/test-lib"
cp -R client/java/target/classes "$files/classes"
javac --release 25 -cp "$files/classes:$files/lib/*" -d "$files/driver" test/contract/drivers/java/Driver.java

cat >"$driver" <<SCRIPT
#!/bin/sh
exec java $light -Xmx256m -cp "\$0-files/driver:\$0-files/classes:\$0-files/lib/*" Driver
SCRIPT
chmod +x "$driver"
echo "$sources" >"$files/sources"
