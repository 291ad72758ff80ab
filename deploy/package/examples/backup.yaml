# /etc/kuorum/backup.yaml, for kuorum-backup. The keys are the flags of `kuorum ctl backup run`.
endpoints: https://10.0.1.1:2379,https://10.0.1.2:2379,https://10.0.1.3:2379
cacert: /etc/kuorum/pki/store/ca.crt
cert: /etc/kuorum/pki/store/backup.crt
key: /etc/kuorum/pki/store/backup.key
retention: 7d
base-interval: 1d
