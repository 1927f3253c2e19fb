apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: steerdns
  labels:
    app.kubernetes.io/name: steerdns
spec:
  # If you change this number, also change `peers` in steerdns.toml.
  replicas: 3
  serviceName: steerdns-peers
  # The pods of a new fleet wait for each other, so they must start together. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  # Gives the load balancer time to add a replaced pod before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: steerdns
  template:
    metadata:
      labels:
        app.kubernetes.io/name: steerdns
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9353"
    spec:
      automountServiceAccountToken: false
      # The pods find each other through the cluster's DNS. Established fleet connections do not depend on it.
      dnsPolicy: ClusterFirst
      # Must exceed `shutdown_delay` in steerdns.toml by at least 10 seconds.
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: steerdns
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: steerdns
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise, every mount makes the private keys on the volume group-readable.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: steerdns
          image: steerdns:0.9.0
          args: [serve, --config, /etc/steerdns/steerdns.toml]
          ports:
            - name: dns-udp
              containerPort: 5300
              protocol: UDP
            - name: dns-tcp
              containerPort: 5300
              protocol: TCP
            - name: admin
              containerPort: 9353
              protocol: TCP
            - name: fleet
              containerPort: 7946
              protocol: TCP
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          # The server responds only after compiling its configuration, which can take 30 seconds with a large GeoIP database.
          startupProbe:
            httpGet:
              path: /healthz
              port: admin
            periodSeconds: 2
            failureThreshold: 150
          # A pod with an empty volume is not ready until it has the fleet's overrides and DNSSEC keys.
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 5
          livenessProbe:
            httpGet:
              path: /healthz
              port: admin
            periodSeconds: 10
            failureThreshold: 6
          # The example needs 100 MB; for a City database, see docs/sizing.md. There is no CPU limit because throttling adds latency.
          resources:
            requests:
              cpu: 500m
              memory: 128Mi
            limits:
              memory: 1Gi
          volumeMounts:
            - name: config
              mountPath: /etc/steerdns
              readOnly: true
            - name: zones
              mountPath: /zones
              readOnly: true
            - name: cookies
              mountPath: /etc/steerdns-cookies
              readOnly: true
            - name: fleet
              mountPath: /etc/steerdns-fleet
              readOnly: true
            - name: state
              mountPath: /var/lib/steerdns
      volumes:
        - name: config
          configMap:
            name: steerdns
        - name: zones
          configMap:
            name: zones
        # Secret files belong to root, so the pod reads them through its `fsGroup`. The mode is 0440.
        - name: cookies
          secret:
            secretName: cookies
            defaultMode: 288
        - name: fleet
          secret:
            secretName: fleet
            defaultMode: 288
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 2Gi
