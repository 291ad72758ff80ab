# The service `prometheus` of compose.yaml. The job names are those that rules.yaml, kubernetes-mixin and etcd-mixin expect.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [rules.yaml]

scrape_configs:
  - job_name: apiserver
    scheme: https
    tls_config: {ca_file: /certs/ca.crt, cert_file: /certs/metrics.crt, key_file: /certs/metrics.key}
    static_configs:
      - targets: ["apiserver-1:6443", "apiserver-2:6443"]

  - job_name: etcd
    scheme: https
    tls_config: {ca_file: /certs/store-ca.crt, cert_file: /certs/store-metrics.crt, key_file: /certs/store-metrics.key}
    static_configs:
      - targets: ["store-1:2379", "store-2:2379", "store-3:2379"]
    # The further members are optional, so they are targets only while they run.
    dns_sd_configs:
      - {names: [store-4, store-5], type: A, port: 2379, refresh_interval: 15s}
    # A member's certificate has its name, but not its address.
    relabel_configs:
      - {source_labels: [__meta_dns_name], regex: (.+), target_label: __address__, replacement: "$1:2379"}
