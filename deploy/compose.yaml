# Three store members, two front-ends and a load balancer:
#
#   docker compose -f deploy/compose.yaml up --wait
#   kubectl --kubeconfig deploy/out/kubeconfig get namespaces
#
# `up` compiles the image if it is missing. deploy/docker/build makes it from a binary that is already built.
#
# `kuorum ctl` works on the host, through the Unix sockets of the service `ctl-proxy`, and in every store's container,
# with the member's own certificate:
#
#   kuorum ctl status
#   docker compose -f deploy/compose.yaml exec store-1 kuorum ctl status --cluster
#
# The service `backup` writes a continuous backup, and `snapshot` saves snapshots and restores both; see
# docs/operations/backup-and-restore.md. docs/operations/compose.md covers users, encryption, further flags, five
# members, Prometheus and the loss of the machine.
#
# KUORUM_PORT (6443) is the load balancer's port on the host, KUORUM_OUT (deploy/out) is the directory for the
# kubeconfig, and KUORUM_IMAGE (kuorum:latest) is the image. Compose also reads these variables from deploy/.env.

# `up --wait` fails as soon as a service is unhealthy, and in some versions if its health check is disabled.
x-check: &check
  interval: 2s
  timeout: 2s
  retries: 15
  start_period: 2m

x-pki: &pki
  image: ${KUORUM_IMAGE:-kuorum:latest}
  user: "0:0"
  environment:
    KUORUM_PORT: ${KUORUM_PORT:-6443}
    KUORUM_SAN: ${KUORUM_SAN:-}
  volumes:
    - ./docker/pki-init:/pki-init:ro
    - pki:/pki
    - certs-store-1:/certs/store-1
    - certs-store-2:/certs/store-2
    - certs-store-3:/certs/store-3
    - certs-store-4:/certs/store-4
    - certs-store-5:/certs/store-5
    - certs-apiserver:/certs/apiserver
    - certs-backup:/certs/backup
    - certs-prometheus:/certs/prometheus
    - ${KUORUM_OUT:-./out}:/out

x-store: &store
  image: ${KUORUM_IMAGE:-kuorum:latest}
  restart: unless-stopped
  depends_on:
    pki: {condition: service_completed_successfully}
  healthcheck:
    <<: *check
    test: ["CMD", "kuorum", "probe", "http://127.0.0.1:2381/health"]
  stop_grace_period: 15s

x-store-flags: &store-flags
  KUORUM_DATA_DIR: /data
  KUORUM_LISTEN_CLIENT_URLS: https://0.0.0.0:2379
  KUORUM_LISTEN_PEER_URLS: https://0.0.0.0:2380
  KUORUM_LISTEN_METRICS_URLS: http://127.0.0.1:2381
  KUORUM_INITIAL_CLUSTER: store-1=https://store-1:2380,store-2=https://store-2:2380,store-3=https://store-3:2380
  KUORUM_TRUSTED_CA_FILE: /certs/ca.crt
  KUORUM_CERT_FILE: /certs/member.crt
  KUORUM_KEY_FILE: /certs/member.key
  KUORUM_PEER_TRUSTED_CA_FILE: /certs/ca.crt
  KUORUM_PEER_CERT_FILE: /certs/member.crt
  KUORUM_PEER_KEY_FILE: /certs/member.key
  # For `kuorum ctl`.
  KUORUM_ENDPOINTS: https://store-1:2379,https://store-2:2379,https://store-3:2379
  KUORUM_CACERT: /certs/ca.crt
  KUORUM_CERT: /certs/member.crt
  KUORUM_KEY: /certs/member.key

x-further-store: &further-store
  <<: *store
  profiles: [five-members]
  environment:
    <<: *store-flags
    KUORUM_INITIAL_CLUSTER: store-1=https://store-1:2380,store-2=https://store-2:2380,store-3=https://store-3:2380,store-4=https://store-4:2380,store-5=https://store-5:2380
    KUORUM_INITIAL_CLUSTER_STATE: existing

# Only `run` starts these services. Under a profile, `down --volumes` would miss the volumes that only they have created.
x-tool: &tool
  image: ${KUORUM_IMAGE:-kuorum:latest}
  deploy: {replicas: 0}
  user: "0:0"
  working_dir: /out
  healthcheck: {disable: true}

x-operator-flags: &operator-flags
  KUORUM_CACERT: /out/operator/ca.crt
  KUORUM_CERT: /out/operator/operator.crt
  KUORUM_KEY: /out/operator/operator.key

x-apiserver: &apiserver
  image: ${KUORUM_IMAGE:-kuorum:latest}
  restart: unless-stopped
  depends_on:
    pki: {condition: service_completed_successfully}
    # `down` then stops the members last, so that a front-end can still record in its Lease that it has stopped.
    store-1: {condition: service_started}
    store-2: {condition: service_started}
    store-3: {condition: service_started}
  volumes:
    - certs-apiserver:/certs:ro
    - ${KUORUM_OUT:-./out}/operator/apiserver:/settings:ro
  environment:
    KUORUM_STORAGE_SERVERS: https://store-1:2379,https://store-2:2379,https://store-3:2379
    KUORUM_STORAGE_CAFILE: /certs/store-ca.crt
    KUORUM_STORAGE_CERTFILE: /certs/front-end.crt
    KUORUM_STORAGE_KEYFILE: /certs/front-end.key
    KUORUM_CLIENT_CA_FILE: /certs/ca.crt
    KUORUM_CLIENT_CA_CRL_FILE: /certs/ca.crl
    KUORUM_TLS_CERT_FILE: /certs/apiserver.crt
    KUORUM_TLS_PRIVATE_KEY_FILE: /certs/apiserver.key
    KUORUM_SERVICE_ACCOUNT_KEY_FILE: /certs/sa.pub
    KUORUM_SERVICE_ACCOUNT_SIGNING_KEY_FILE: /certs/sa.key
    KUORUM_KUBELET_CLIENT_CERTIFICATE: /certs/apiserver-kubelet-client.crt
    KUORUM_KUBELET_CLIENT_KEY: /certs/apiserver-kubelet-client.key
    KUORUM_PROXY_CLIENT_CERT_FILE: /certs/front-proxy-client.crt
    KUORUM_PROXY_CLIENT_KEY_FILE: /certs/front-proxy-client.key
    KUORUM_REQUESTHEADER_CLIENT_CA_FILE: /certs/front-proxy-ca.crt
    KUORUM_REQUESTHEADER_ALLOWED_NAMES: front-proxy-client
    KUORUM_REQUESTHEADER_USERNAME_HEADERS: X-Remote-User
    KUORUM_REQUESTHEADER_UID_HEADERS: X-Remote-Uid
    KUORUM_REQUESTHEADER_GROUP_HEADERS: X-Remote-Group
    KUORUM_REQUESTHEADER_EXTRA_HEADERS_PREFIX: X-Remote-Extra-
    KUORUM_PROXY_PROTOCOL_TRUSTED_SOURCES: haproxy
    KUORUM_SHUTDOWN_DELAY_DURATION: 2s
    # An empty variable counts as unset.
    KUORUM_ALLOW_PRIVILEGED: ${KUORUM_ALLOW_PRIVILEGED:-}
    KUORUM_CONTROLLERS: ${KUORUM_CONTROLLERS:-}
    KUORUM_ENABLE_ADMISSION_PLUGINS: ${KUORUM_ENABLE_ADMISSION_PLUGINS:-}
  command: ["apiserver", "--preset=compose", "--config=/settings/flags.yaml"]
  healthcheck:
    <<: *check
    test: ["CMD", "kuorum", "probe", "--cacert", "/certs/ca.crt", "https://127.0.0.1:6443/readyz"]
  stop_grace_period: 90s

services:
  # Only this service has `build`, so that the image is built once. `up --wait` accepts its exit, because others wait for it.
  pki:
    <<: *pki
    build: {context: .., dockerfile: deploy/docker/Dockerfile}
    entrypoint: ["/bin/sh", "/pki-init"]
    healthcheck: {disable: true}

  # It begins with a renewal, because a reboot restarts this service but not `pki`.
  pki-renew:
    <<: *pki
    # Only `pki` needs the network, to ask the front-ends for their encryption keys.
    network_mode: none
    restart: unless-stopped
    depends_on:
      pki: {condition: service_completed_successfully}
    entrypoint:
      - /bin/sh
      - -c
      - trap exit TERM; while :; do rm -f /run/renewed; sh /pki-init && touch /run/renewed; sleep 1d & wait; done
    healthcheck:
      <<: *check
      test: ["CMD", "test", "-e", "/run/renewed"]

  store-1:
    <<: *store
    command: ["storage", "--name=store-1", "--advertise-client-urls=https://store-1:2379", "--initial-advertise-peer-urls=https://store-1:2380"]
    environment: *store-flags
    volumes: ["certs-store-1:/certs:ro", "data-1:/data"]

  store-2:
    <<: *store
    command: ["storage", "--name=store-2", "--advertise-client-urls=https://store-2:2379", "--initial-advertise-peer-urls=https://store-2:2380"]
    environment: *store-flags
    volumes: ["certs-store-2:/certs:ro", "data-2:/data"]

  store-3:
    <<: *store
    command: ["storage", "--name=store-3", "--advertise-client-urls=https://store-3:2379", "--initial-advertise-peer-urls=https://store-3:2380"]
    environment: *store-flags
    volumes: ["certs-store-3:/certs:ro", "data-3:/data"]

  store-4:
    <<: *further-store
    command: ["storage", "--name=store-4", "--advertise-client-urls=https://store-4:2379", "--initial-advertise-peer-urls=https://store-4:2380"]
    volumes: ["certs-store-4:/certs:ro", "data-4:/data"]

  store-5:
    <<: *further-store
    command: ["storage", "--name=store-5", "--advertise-client-urls=https://store-5:2379", "--initial-advertise-peer-urls=https://store-5:2380"]
    volumes: ["certs-store-5:/certs:ro", "data-5:/data"]

  backup:
    <<: *store
    command: ["ctl", "backup", "run", "/data"]
    environment:
      KUORUM_ENDPOINTS: https://store-1:2379,https://store-2:2379,https://store-3:2379
      KUORUM_CACERT: /certs/ca.crt
      KUORUM_CERT: /certs/backup.crt
      KUORUM_KEY: /certs/backup.key
      # On a new machine, the backup may have recorded an empty cluster before the lost one is restored.
      KUORUM_FOLLOW_RESTORES: "true"
    volumes: ["certs-backup:/certs:ro", "backup:/data"]
    # The backup exits if it cannot continue. `up --wait` must not wait for the first base of a large store.
    healthcheck:
      <<: *check
      test: ["CMD", "test", "-w", "/data"]

  snapshot:
    <<: *tool
    entrypoint: ["/bin/sh", "/snapshot"]
    environment:
      <<: [*operator-flags, *store-flags]
    volumes:
      - ./docker/snapshot:/snapshot:ro
      - ${KUORUM_OUT:-./out}:/out
      - data-1:/data/store-1
      - data-2:/data/store-2
      - data-3:/data/store-3
      - data-4:/further/store-4
      - data-5:/further/store-5
      - backup:/backup:ro

  # `kuorum ctl` with the operator's credentials, the encryption keys, and the continuous backup in /backup.
  ctl:
    <<: *tool
    entrypoint: ["kuorum", "ctl"]
    environment:
      <<: *operator-flags
      KUORUM_ENDPOINTS: https://store-1:2379,https://store-2:2379,https://store-3:2379
      KUORUM_ENCRYPTION_PROVIDER_CONFIG: /out/operator/encryption.yaml
      KUBECONFIG: /out/operator/ctl.kubeconfig
    volumes:
      - ${KUORUM_OUT:-./out}:/out
      - backup:/backup:ro

  # Reports name a front-end by its host name, which would otherwise be the container's ID.
  apiserver-1:
    <<: *apiserver
    hostname: apiserver-1

  apiserver-2:
    <<: *apiserver
    hostname: apiserver-2

  haproxy:
    image: ${HAPROXY_IMAGE:-haproxy:2.6}
    restart: unless-stopped
    # It does not wait for their health, because it must also start while one is down or the store has no quorum.
    depends_on: [apiserver-1, apiserver-2]
    entrypoint: ["haproxy", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]
    # The image's own signal closes the port, and then waits for watches that do not end.
    stop_signal: SIGKILL
    ports:
      - "127.0.0.1:${KUORUM_PORT:-6443}:6443"
    volumes:
      - ./docker/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro
    # The image has no HTTP client.
    healthcheck:
      <<: *check
      test: ["CMD", "bash", "-c", "exec <>/dev/tcp/127.0.0.1/8404 && printf 'GET /readyz HTTP/1.0\\r\\n\\r\\n' >&0 && grep -q '^HTTP/1.. 200'"]

  ctl-proxy:
    image: ${HAPROXY_IMAGE:-haproxy:2.6}
    restart: unless-stopped
    # The directory of the sockets belongs to the host's user.
    user: "0:0"
    depends_on: [store-1, store-2, store-3]
    entrypoint: ["haproxy", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]
    stop_signal: SIGKILL
    volumes:
      - ./docker/ctl-proxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro
      - ${KUORUM_OUT:-./out}/operator/sockets:/sockets

  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.13.5}
    profiles: [monitoring]
    restart: unless-stopped
    user: "65534:65534"
    entrypoint: ["prometheus", "--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"]
    depends_on:
      pki: {condition: service_completed_successfully}
    ports:
      - "127.0.0.1:${PROMETHEUS_PORT:-9090}:9090"
    volumes:
      - ./docker/prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ./monitoring/rules.yaml:/etc/prometheus/rules.yaml:ro
      - certs-prometheus:/certs:ro
      - prometheus:/prometheus

volumes:
  pki:
  certs-store-1:
  certs-store-2:
  certs-store-3:
  certs-store-4:
  certs-store-5:
  certs-apiserver:
  certs-backup:
  certs-prometheus:
  backup:
  data-1:
  data-2:
  data-3:
  data-4:
  data-5:
  prometheus:
