# Creates the volume of the pod corndogs-0 from a backup: see "Restore" in README.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-corndogs-0
  namespace: corndogs
  labels:
    app.kubernetes.io/name: corndogs
    app.kubernetes.io/instance: corndogs
spec:
  accessModes:
    - ReadWriteOnce
  resources:
    requests:
      storage: 10Gi
---
apiVersion: v1
kind: Pod
metadata:
  name: restore
  namespace: corndogs
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile:
      type: RuntimeDefault
  initContainers:
    # Receives the backup from `kubectl cp`, which needs tar in the container.
    - name: upload
      image: busybox:1.37
      command: ["sh", "-c", "until [ -e /backup/complete ]; do sleep 1; done"]
      volumeMounts:
        - name: backup
          mountPath: /backup
  containers:
    - name: restore
      image: corndogs:0.2.0
      args: ["restore", "/backup/corndogs.backup", "--data-dir", "/data"]
      volumeMounts:
        - name: backup
          mountPath: /backup
        - name: data
          mountPath: /data
  volumes:
    - name: backup
      emptyDir: {}
    - name: data
      persistentVolumeClaim:
        claimName: data-corndogs-0
