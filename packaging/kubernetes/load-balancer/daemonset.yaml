apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: steerdns
  labels:
    app.kubernetes.io/name: steerdns
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: steerdns
  updateStrategy:
    rollingUpdate:
      maxUnavailable: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: steerdns
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9353"
    spec:
      automountServiceAccountToken: false
      # Lets a `dns` inventory name a Service. Answering queries does not depend on the cluster's DNS.
      dnsPolicy: ClusterFirst
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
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
          # Keep serving until the load balancer stops sending queries to the terminating pod. Requires Kubernetes 1.30 or later.
          lifecycle:
            preStop:
              sleep:
                seconds: 15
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
            - name: state
              mountPath: /var/lib/steerdns
      volumes:
        - name: config
          configMap:
            name: steerdns
        - name: zones
          configMap:
            name: zones
        # Required only if pods share an address.
        - name: cookies
          secret:
            secretName: cookies
            optional: true
        # Health status survives container restarts but not pod replacement. A new pod probes for a second before routing clients.
        - name: state
          emptyDir: {}
