---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: corndogs
  namespace: corndogs
  labels:
    app.kubernetes.io/name: corndogs
    app.kubernetes.io/instance: corndogs
    app.kubernetes.io/version: "0.8.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: corndogs
      app.kubernetes.io/instance: corndogs
  policyTypes:
    - Ingress
  ingress:
    - ports:
        - port: peer
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: corndogs
              app.kubernetes.io/instance: corndogs
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: corndogs-hook
              corndogs/release: "corndogs"
    - ports:
        - port: grpc
    - ports:
        - port: http
