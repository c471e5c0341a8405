apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: Secret
metadata: {name: db, namespace: shop}
stringData: {PGPASSWORD: "correct horse"}
---
apiVersion: v1
kind: Service
metadata: {name: db, namespace: shop}
spec:
  selector: {app: db}
  ports: [{port: 5432}]
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: database}
value: 1000
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      priorityClassName: database
      containers:
      - name: main
        image: holdfast.local/postgres:test
        command:
        - sh
        - -ec
        - |
          if ! test -e $PGDATA/PG_VERSION; then
            echo "$PGPASSWORD" >/tmp/password
            initdb --no-sync --wal-segsize=1 --auth=scram-sha-256 --pwfile=/tmp/password
            echo 'host all all all scram-sha-256' >>$PGDATA/pg_hba.conf
          fi
          exec postgres -k /tmp -h '*'
        envFrom: [{secretRef: {name: db}}]
        lifecycle: {preStop: {exec: {command: [pg_ctl, stop, --no-wait]}}}
        volumeMounts: [{name: data, mountPath: /data}, {name: usr, mountPath: /usr, readOnly: true}]
      volumes: [{name: usr, hostPath: {path: /usr}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 200Mi}}}
