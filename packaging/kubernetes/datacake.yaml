# This example runs a three-node Datacake cluster. It requires Kubernetes 1.32 or later, IPv4, and three machines that
# can run pods. For fewer machines, see whenUnsatisfiable below.
# Build the image from ../container/Containerfile, enter its name in the image field below, and run:
#
#   (umask 077; datacake keygen >cluster.key; datacake keygen >token)
#   kubectl create secret generic datacake --from-file=cluster.key --from-file=token
#   kubectl apply -f datacake.yaml
#
# Clients connect to http://datacake:8001 and send the token. Before you reduce the number of replicas, remove the
# nodes with the highest IDs from the cluster with `datacake forget ID --drain`.
apiVersion: v1
kind: Service
metadata:
  name: datacake # Clients use this service, which routes only to nodes that are ready.
spec:
  selector: {app.kubernetes.io/name: datacake}
  ports:
    - {name: http, port: 8001, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: datacake-nodes # This headless service provides the DNS names of the seeds.
spec:
  clusterIP: None
  publishNotReadyAddresses: true # Nodes must find each other before any of them can become ready.
  selector: {app.kubernetes.io/name: datacake}
  ports:
    - {name: calls, port: 7001, protocol: TCP}
    - {name: gossip, port: 7001, protocol: UDP}
    - {name: http, port: 8001, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: datacake
spec:
  maxUnavailable: 1 # A quorum requires two of the three nodes.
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
  ordinals: {start: 1} # The pod ordinal is the node ID, and node IDs start at 1.
  podManagementPolicy: Parallel # The first pod cannot become ready on its own.
  updateStrategy: {type: RollingUpdate} # Update one pod at a time, and wait until it is ready.
  minReadySeconds: 10 # Then wait 10 more seconds. Some Kubernetes versions ignore this with Parallel.
  selector:
    matchLabels: {app.kubernetes.io/name: datacake}
  template:
    metadata:
      labels: {app.kubernetes.io/name: datacake}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 330 # This must exceed the longest preStop hook plus --drain-s.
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
          whenUnsatisfiable: DoNotSchedule # Each pod needs its own machine. To test on fewer, use ScheduleAnyway.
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
            - name: DATACAKE_HTTP_TOKEN # The CLI reads this, as in: kubectl exec datacake-1 -- datacake status
              value: /etc/datacake/token
          ports:
            - {name: http, containerPort: 8001}
            - {name: calls, containerPort: 7001, protocol: TCP}
            - {name: gossip, containerPort: 7001, protocol: UDP}
          startupProbe: # A node with many documents can take minutes to start.
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe: # A node with a full disk is not ready. To delete keys there, use the headless service.
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            failureThreshold: 2 # A node is briefly not ready while it syncs with a node that joins.
          lifecycle:
            # The node refuses new connections after SIGTERM, so the sleep lets the service stop routing to it. The
            # second command waits for the other pods, because a parallel StatefulSet can update a pod while another
            # pod is not ready. With fewer than three nodes, the command fails immediately, and the pod stops.
            preStop:
              exec:
                command: [sh, -c, "sleep 5; datacake wait --safe-to-stop --timeout 300s"]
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
