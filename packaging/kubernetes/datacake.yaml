# Three nodes, for Kubernetes 1.32 or later with IPv4 and three machines that take pods (with fewer, see whenUnsatisfiable).
# Build the image (../container), put its name below, and then:
#
#   (umask 077; datacake keygen >cluster.key; datacake keygen >token)
#   kubectl create secret generic datacake --from-file=cluster.key --from-file=token
#   kubectl apply -f datacake.yaml
#
# Clients talk to http://datacake:8001 and send the token. With fewer replicas, `datacake forget` the nodes that are gone.
apiVersion: v1
kind: Service
metadata:
  name: datacake # for clients: only the nodes that are ready
spec:
  selector: {app.kubernetes.io/name: datacake}
  ports:
    - {name: http, port: 8001, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: datacake-nodes # the names of the seeds
spec:
  clusterIP: None
  publishNotReadyAddresses: true # no node is ready before it has found the others
  selector: {app.kubernetes.io/name: datacake}
  ports:
    - {name: calls, port: 7001, protocol: TCP}
    - {name: gossip, port: 7001, protocol: UDP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: datacake
spec:
  maxUnavailable: 1 # two of three are a quorum
  selector:
    matchLabels: {app.kubernetes.io/name: datacake}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: datacake
spec:
  serviceName: datacake-nodes
  replicas: 3
  ordinals: {start: 1} # a pod's number is its node id, and those begin with 1
  podManagementPolicy: Parallel # the first one would never be ready alone
  updateStrategy: {type: RollingUpdate} # one at a time, and the next when it is ready
  minReadySeconds: 10 # and so much later, in versions of Kubernetes that heed this with Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: datacake}
  template:
    metadata:
      labels: {app.kubernetes.io/name: datacake}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30 # more than the sleep below and --drain-s
      securityContext:
        runAsNonRoot: true
        runAsUser: 7001
        runAsGroup: 7001
        fsGroup: 7001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule # a pod waits for a machine of its own; to try it on fewer: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: datacake}
      containers:
        - name: datacake
          image: datacake
          imagePullPolicy: IfNotPresent
          args:
            - serve
            - --node-id=$(NODE_ID)
            - --data-dir=/var/lib/datacake/data
            - --listen=$(POD_IP):7001
            - --http=0.0.0.0:8001
            - --seed=datacake-1.datacake-nodes:7001
            - --seed=datacake-2.datacake-nodes:7001
            - --seed=datacake-3.datacake-nodes:7001
            - --cluster-key=/etc/datacake/cluster.key
            - --http-token=/etc/datacake/token
          env:
            - name: NODE_ID
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            - name: DATACAKE_HTTP_TOKEN # for: kubectl exec datacake-1 -- datacake status
              value: /etc/datacake/token
          ports:
            - {name: http, containerPort: 8001}
            - {name: calls, containerPort: 7001, protocol: TCP}
            - {name: gossip, containerPort: 7001, protocol: UDP}
          startupProbe: # a node with many documents takes its time to open them
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            failureThreshold: 2 # nodes catch up for a moment when another one joins
          lifecycle:
            preStop: # after SIGTERM it refuses new connections, so first let the service take it out
              sleep: {seconds: 5}
          resources:
            requests: {cpu: 250m, memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/datacake}
            - {name: secrets, mountPath: /etc/datacake, readOnly: true}
            - {name: temporary, mountPath: /tmp}
      volumes:
        - name: secrets
          secret: {secretName: datacake, defaultMode: 0440}
        - name: temporary
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
