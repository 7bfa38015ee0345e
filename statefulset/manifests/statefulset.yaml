---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: corndogs
  namespace: corndogs
  labels:
    app.kubernetes.io/name: corndogs
    app.kubernetes.io/instance: corndogs
    app.kubernetes.io/version: "0.8.0"
spec:
  serviceName: corndogs-peers
  replicas: 3
  # A pod is ready only when the cluster has a quorum, so starting pods one at a time would deadlock.
  # Updates still proceed one pod at a time: each must be ready before the next.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: 0
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: corndogs
      app.kubernetes.io/instance: corndogs
  template:
    metadata:
      labels:
        app.kubernetes.io/name: corndogs
        app.kubernetes.io/instance: corndogs
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      containers:
        - name: corndogs
          image: corndogs:0.8.0
          imagePullPolicy: IfNotPresent
          args:
            - run
          env:
            - name: CORNDOGS_NODE_ID
              value: auto
            - name: CORNDOGS_MEMBERS
              valueFrom:
                configMapKeyRef:
                  key: members
                  name: corndogs-members
            - name: CORNDOGS_AUTO_JOIN
              value: "true"
            - name: CORNDOGS_AUTO_REPLACE
              value: "true"
            - name: CORNDOGS_CLUSTER_NAME
              value: corndogs/corndogs
            - name: CORNDOGS_REMOTE_DASHBOARD
              value: "false"
            - name: CORNDOGS_LISTEN
              value: 0.0.0.0:5080
            - name: CORNDOGS_PEER_LISTEN
              value: 0.0.0.0:5090
            - name: CORNDOGS_HTTP_LISTEN
              value: 0.0.0.0:8080
            - name: CORNDOGS_ADMIN_LISTEN
              value: 0.0.0.0:5070
            - name: CORNDOGS_DATA_DIR
              value: /data
            - name: CORNDOGS_ACCESS
              value: /access/access.toml
            - name: CORNDOGS_CLUSTER_SECRET
              value: /access/cluster-secret
            - name: CORNDOGS_ADDRESS
              value: localhost:5070
            - name: CORNDOGS_TOKEN_FILE
              value: /access/operator-token
            - name: CORNDOGS_LOG_FORMAT
              value: json
            - name: CORNDOGS_DEFAULTS
              value: access admin-listen cluster-secret data-dir http-listen listen log-format
          ports:
            - name: grpc
              containerPort: 5080
            - name: peer
              containerPort: 5090
            - name: http
              containerPort: 8080
            - name: admin
              containerPort: 5070
          startupProbe:
            failureThreshold: 240
            httpGet:
              path: /livez
              port: http
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe:
            failureThreshold: 6
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            failureThreshold: 2
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
            timeoutSeconds: 3
          lifecycle:
            preStop:
              sleep:
                seconds: 5
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: data
              mountPath: /data
            - name: access
              mountPath: /access
              readOnly: true
      volumes:
        - name: access
          secret:
            secretName: corndogs-access
            defaultMode: 0440
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/instance: corndogs
              app.kubernetes.io/name: corndogs
          maxSkew: 1
          minDomains: 10
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
        - labelSelector:
            matchLabels:
              app.kubernetes.io/instance: corndogs
              app.kubernetes.io/name: corndogs
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 10Gi
