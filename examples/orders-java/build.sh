#!/usr/bin/env bash
# Generates the stubs, and builds generated/orders.jar with Debian's libraries. Run it from the root of the repository.
set -euo pipefail

libraries=(/usr/share/java/{grpc-{api,context,core,netty,protobuf,protobuf-lite,stub},protobuf,guava,gson,perfmark-api}.jar
    /usr/share/java/netty-{buffer,codec,codec-http,codec-http2,common,handler,resolver,transport}.jar
    /usr/share/java/geronimo-annotation-1.3-spec.jar)
build=$(mktemp -d)
trap 'rm -rf "$build"' EXIT
mkdir -p "$build/stubs" generated

protoc -I proto --plugin=protoc-gen-grpc-java=/usr/bin/grpc_java_plugin \
    --java_out="$build/stubs" --grpc-java_out="$build/stubs" proto/corndogs/v1alpha1/*.proto
javac -encoding UTF-8 -d "$build/classes" -sourcepath "$build/stubs" -classpath "$(IFS=: && echo "${libraries[*]}")" \
    examples/orders-java/Orders.java

# A manifest's lines are limited in length, and continue after a leading space.
{ echo "Class-Path: ." && printf '  %s\n' "${libraries[@]}"; } >"$build/manifest"
jar --create --file generated/orders.jar --manifest "$build/manifest" --main-class Orders \
    -C "$build/classes" . -C proto service-config.json
