apiVersion: v2
name: corndogs
description: Durable, replicated task state for workers in any language; one binary, gRPC, no database
type: application
# The chart's own version. appVersion is the image's tag, unless image.tag is set.
version: 0.8.0
appVersion: 0.8.0
# From 1.30 on, Kubernetes itself can sleep before SIGTERM; the image has no shell for that.
kubeVersion: ">=1.30.0-0"
keywords:
  - queue
  - tasks
  - grpc
  - raft
