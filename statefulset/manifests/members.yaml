---
# The member list is not in the pod template, so that changing it restarts no pod. Hooks compare an upgrade with cluster.toml.
apiVersion: v1
kind: ConfigMap
metadata:
  name: corndogs-members
  namespace: corndogs
  labels:
    app.kubernetes.io/name: corndogs
    app.kubernetes.io/instance: corndogs
    app.kubernetes.io/version: "0.8.0"
data:
  members: "1=corndogs-0.corndogs-peers.corndogs.svc.cluster.local:5090,2=corndogs-1.corndogs-peers.corndogs.svc.cluster.local:5090,3=corndogs-2.corndogs-peers.corndogs.svc.cluster.local:5090"
  cluster.toml: |
    members = "1=corndogs-0.corndogs-peers.corndogs.svc.cluster.local:5090,2=corndogs-1.corndogs-peers.corndogs.svc.cluster.local:5090,3=corndogs-2.corndogs-peers.corndogs.svc.cluster.local:5090"
