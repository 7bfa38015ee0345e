---
# The client service, which routes to ready pods.
apiVersion: v1
kind: Service
metadata:
  name: corndogs
  namespace: corndogs
  labels:
    app.kubernetes.io/name: corndogs
    app.kubernetes.io/instance: corndogs
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/component: clients
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: corndogs
    app.kubernetes.io/instance: corndogs
  ports:
    - name: grpc
      port: 5080
      targetPort: grpc
      appProtocol: kubernetes.io/h2c
