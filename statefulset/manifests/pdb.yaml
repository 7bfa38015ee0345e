---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: corndogs
  namespace: corndogs
  labels:
    app.kubernetes.io/name: corndogs
    app.kubernetes.io/instance: corndogs
    app.kubernetes.io/version: "0.8.0"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: corndogs
      app.kubernetes.io/instance: corndogs
