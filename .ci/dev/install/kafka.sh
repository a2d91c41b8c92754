# Recipe: the Kafka broker's jars from Maven Central, in libs/.
# After changing the version in pom.xml, replace jars.sha256 with the list that the mismatch prints.

say "installing Kafka"
pins=$root/.ci/tools/kafka
cp "$pins/pom.xml" "$scratch"
cd "$scratch" || exit
MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}" mvn --batch-mode --quiet --strict-checksums \
  "-Dmaven.repo.local=$scratch/repository" "-DoutputDirectory=$staging/libs" dependency:copy-dependencies >log 2>&1 \
  || fail "cannot download Kafka: $(tail -n 20 log)"

# Comparing whole lists also catches a jar that is not pinned.
(cd "$staging/libs" && sha256sum -- *) | LC_ALL=C sort -k 2 >jars.sha256
cmp -s jars.sha256 "$pins/jars.sha256" || fail "Kafka's jars differ from $pins/jars.sha256:"$'\n'"$(<jars.sha256)"
