apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  annotations:
    hcube.dev/digest: 0cd5717c85c60a29
  labels:
    app.kubernetes.io/component: peer
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: hcube-operator
    app.kubernetes.io/name: hcube
    app.kubernetes.io/part-of: hcube
  name: demo
  namespace: shop
  ownerReferences:
    - apiVersion: hcube.dev/v1alpha1
      blockOwnerDeletion: false
      controller: true
      kind: Hypercube
      name: demo
      uid: uid-1
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    hcube.dev/digest: 053b9e91895061e0
  labels:
    app.kubernetes.io/component: peer
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: hcube-operator
    app.kubernetes.io/name: hcube
    app.kubernetes.io/part-of: hcube
  name: demo-peers
  namespace: shop
  ownerReferences:
    - apiVersion: hcube.dev/v1alpha1
      blockOwnerDeletion: false
      controller: true
      kind: Hypercube
      name: demo
      uid: uid-1
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  ports:
    - name: client
      port: 8000
      protocol: TCP
      targetPort: client
    - name: peer
      port: 8100
      protocol: TCP
      targetPort: peer
    - name: admin
      port: 8200
      protocol: TCP
      targetPort: admin
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: hcube-operator
    app.kubernetes.io/name: hcube
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    hcube.dev/digest: 284eb3625fb9486b
  labels:
    app.kubernetes.io/component: peer
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: hcube-operator
    app.kubernetes.io/name: hcube
    app.kubernetes.io/part-of: hcube
  name: demo
  namespace: shop
  ownerReferences:
    - apiVersion: hcube.dev/v1alpha1
      blockOwnerDeletion: false
      controller: true
      kind: Hypercube
      name: demo
      uid: uid-1
spec:
  ipFamilyPolicy: PreferDualStack
  ports:
    - name: client
      port: 8000
      protocol: TCP
      targetPort: client
  selector:
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: hcube-operator
    app.kubernetes.io/name: hcube
  type: ClusterIP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  annotations:
    hcube.dev/digest: 79e0380cc82e79fb
  labels:
    app.kubernetes.io/component: peer
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: hcube-operator
    app.kubernetes.io/name: hcube
    app.kubernetes.io/part-of: hcube
  name: demo
  namespace: shop
  ownerReferences:
    - apiVersion: hcube.dev/v1alpha1
      blockOwnerDeletion: false
      controller: true
      kind: Hypercube
      name: demo
      uid: uid-1
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/instance: demo
      app.kubernetes.io/managed-by: hcube-operator
      app.kubernetes.io/name: hcube
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  annotations:
    hcube.dev/digest: 0a0badcd8fb27d10
  labels:
    app.kubernetes.io/component: peer
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: hcube-operator
    app.kubernetes.io/name: hcube
    app.kubernetes.io/part-of: hcube
  name: demo
  namespace: shop
  ownerReferences:
    - apiVersion: hcube.dev/v1alpha1
      blockOwnerDeletion: false
      controller: true
      kind: Hypercube
      name: demo
      uid: uid-1
spec:
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: demo
              app.kubernetes.io/managed-by: hcube-operator
              app.kubernetes.io/name: hcube
      ports:
        - port: peer
          protocol: TCP
        - port: client
          protocol: TCP
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: hcube-system
          podSelector:
            matchLabels:
              app.kubernetes.io/name: hcube-operator
      ports:
        - port: admin
          protocol: TCP
        - port: client
          protocol: TCP
    - ports:
        - port: client
          protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/instance: demo
      app.kubernetes.io/managed-by: hcube-operator
      app.kubernetes.io/name: hcube
  policyTypes:
    - Ingress
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    hcube.dev/digest: 06b05a027ef7de0b
    hcube.dev/replicas: "3"
  labels:
    app.kubernetes.io/component: peer
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: hcube-operator
    app.kubernetes.io/name: hcube
    app.kubernetes.io/part-of: hcube
    app.kubernetes.io/version: test
  name: demo
  namespace: shop
  ownerReferences:
    - apiVersion: hcube.dev/v1alpha1
      blockOwnerDeletion: false
      controller: true
      kind: Hypercube
      name: demo
      uid: uid-1
spec:
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  podManagementPolicy: Parallel
  replicas: 3
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app.kubernetes.io/instance: demo
      app.kubernetes.io/managed-by: hcube-operator
      app.kubernetes.io/name: hcube
  serviceName: demo-peers
  template:
    metadata:
      annotations:
        hcube.dev/secrets: 0.Settled
        kubectl.kubernetes.io/default-container: hcube
      labels:
        app.kubernetes.io/component: peer
        app.kubernetes.io/instance: demo
        app.kubernetes.io/managed-by: hcube-operator
        app.kubernetes.io/name: hcube
        app.kubernetes.io/part-of: hcube
        app.kubernetes.io/version: test
    spec:
      automountServiceAccountToken: false
      containers:
        - env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.name
            - name: HCUBE_DATA_DIR
              value: /data/hcube
            - name: HCUBE_CLIENT_LISTEN
              value: 0.0.0.0:8000
            - name: HCUBE_PEER_LISTEN
              value: 0.0.0.0:8100
            - name: HCUBE_ADMIN_LISTEN
              value: 0.0.0.0:8200
            - name: HCUBE_PEER_ADDRESS
              value: $(POD_NAME).demo-peers.shop.svc.cluster.local:8100
            - name: HCUBE_SECRET_FILE
              value: /secrets/peer-secret
            - name: HCUBE_TOKEN_FILE
              value: /secrets/admin-token
            - name: HCUBE_TLS_DIR
              value: /secrets
            - name: HCUBE_AUDIENCE
              value: demo.shop.svc
            - name: HCUBE_HOME_NAMESPACE
              value: shop
            - name: HCUBE_HOSTS
              value: demo,demo.shop,demo.shop.svc,demo.shop.svc.cluster.local,$(POD_NAME).demo-peers,$(POD_NAME).demo-peers.shop,$(POD_NAME).demo-peers.shop.svc,$(POD_NAME).demo-peers.shop.svc.cluster.local
            - name: HCUBE_SHARED_HOSTS
              value: localhost
            - name: HCUBE_SHUTDOWN_DELAY_MS
              value: "5000"
            - name: HCUBE_LOG_JSON
              value: "true"
          image: hcube-node:test
          livenessProbe:
            failureThreshold: 6
            httpGet:
              path: /healthz
              port: client
              scheme: HTTP
            periodSeconds: 10
            timeoutSeconds: 5
          name: hcube
          ports:
            - containerPort: 8000
              name: client
              protocol: TCP
            - containerPort: 8100
              name: peer
              protocol: TCP
            - containerPort: 8200
              name: admin
              protocol: TCP
          readinessProbe:
            failureThreshold: 3
            httpGet:
              path: /readyz
              port: client
              scheme: HTTP
            periodSeconds: 1
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            readOnlyRootFilesystem: true
          startupProbe:
            failureThreshold: 300
            httpGet:
              path: /healthz
              port: client
              scheme: HTTP
            periodSeconds: 1
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - mountPath: /data
              name: data
            - mountPath: /secrets
              name: secrets
              readOnly: true
            - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              name: api-access
              readOnly: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: demo
      terminationGracePeriodSeconds: 40
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/instance: demo
              app.kubernetes.io/managed-by: hcube-operator
              app.kubernetes.io/name: hcube
          maxSkew: 1
          nodeTaintsPolicy: Honor
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
        - labelSelector:
            matchLabels:
              app.kubernetes.io/instance: demo
              app.kubernetes.io/managed-by: hcube-operator
              app.kubernetes.io/name: hcube
          maxSkew: 1
          nodeTaintsPolicy: Honor
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
      volumes:
        - name: secrets
          secret:
            defaultMode: 256
            items:
              - key: admin-token
                path: admin-token
              - key: peer-secret
                path: peer-secret
              - key: ca.crt
                path: ca.crt
              - key: ca.key
                path: ca.key
              - key: ca-chain.crt
                path: ca-chain.crt
            secretName: demo-secrets
        - name: api-access
          projected:
            defaultMode: 292
            sources:
              - serviceAccountToken:
                  expirationSeconds: 3600
                  path: token
              - configMap:
                  items:
                    - key: ca.crt
                      path: ca.crt
                  name: kube-root-ca.crt
              - downwardAPI:
                  items:
                    - fieldRef:
                        apiVersion: v1
                        fieldPath: metadata.namespace
                      path: namespace
  updateStrategy:
    type: OnDelete
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        labels:
          app.kubernetes.io/instance: demo
          app.kubernetes.io/managed-by: hcube-operator
          app.kubernetes.io/name: hcube
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 10Gi
        volumeMode: Filesystem
