# Three databases that replicate, each with its sidecar: docs/containers.md#kubernetes.
# NOT RUN: these files were only held against the types of Kubernetes 1.34.
#
#   kubectl create secret generic databases --from-literal=cluster=$(openssl rand -hex 32) --from-literal=root=$(openssl rand -hex 16)
#   kubectl apply --filename databases.yaml
apiVersion: v1
kind: Service
metadata:
  name: db
spec:
  clusterIP: None                  # each pod has a name of its own: db-0.db
  publishNotReadyAddresses: true   # the nodes find each other before they are ready
  selector: {app: db}
  ports:
    - {name: mysql, port: 3306}
---
# For reads; writes go by what each node says at /primary, as through deploy/haproxy.
apiVersion: v1
kind: Service
metadata:
  name: db-read
spec:
  selector: {app: db}
  ports:
    - {name: mysql, port: 3306}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: db
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: db}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: db
spec:
  serviceName: db
  replicas: 3
  podManagementPolicy: Parallel    # a new cluster begins once all its nodes are there
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
    spec:
      terminationGracePeriodSeconds: 60
      enableServiceLinks: false
      automountServiceAccountToken: false
      dnsConfig:
        searches: [db.default.svc.cluster.local]   # db-0 is found by that name; "default" is the namespace
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: db}
      containers:
        - name: mysqld
          image: resilver-database   # made by `make image IMAGE=...`, and pushed to your registry
          env:
            - {name: RESILVER_CLUSTER_NAME, value: orders}
            - {name: RESILVER_CLUSTER_JOIN, value: "db-0:7373,db-1:7373,db-2:7373"}
            - {name: RESILVER_SECRET_FILE, value: /etc/databases/cluster}
            - {name: MYSQL_ROOT_PASSWORD_FILE, value: /etc/databases/root}
          ports:
            - {name: mysql, containerPort: 3306}
            - {name: http, containerPort: 7375}
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 5
          resources:
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 2Gi}    # a second, private mysqld must fit in
          securityContext:
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: data, mountPath: /var/lib/mysql, subPath: mysql}
            - {name: data, mountPath: /var/lib/resilver, subPath: resilver}
            - {name: run, mountPath: /run}
            - {name: tmp, mountPath: /tmp}
            - {name: secrets, mountPath: /etc/databases, readOnly: true}
      volumes:
        - {name: run, emptyDir: {medium: Memory}}
        - {name: tmp, emptyDir: {}}
        - name: secrets
          secret:
            secretName: databases
            items:
              - {key: cluster, path: cluster, mode: 0400}   # not for mysqld, which accounts may have read files
              - {key: root, path: root, mode: 0400}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}   # the data three times: live, a copy, and the old ones
