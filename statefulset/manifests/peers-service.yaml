---
# Gives each pod a stable DNS name, even before it is ready: nodes must find each other before they can serve.
apiVersion: v1
kind: Service
metadata:
  name: corndogs-peers
  namespace: corndogs
  labels:
    app.kubernetes.io/name: corndogs
    app.kubernetes.io/instance: corndogs
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: corndogs
    app.kubernetes.io/instance: corndogs
  ports:
    - name: peer
      port: 5090
      targetPort: peer
    - name: http
      port: 8080
      targetPort: http
