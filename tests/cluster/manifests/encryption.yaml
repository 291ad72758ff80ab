apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    # Without the provider `identity`, a server cannot read a Secret that is stored in plaintext.
    providers:
      - aesgcm:
          keys: [{name: first, secret: "$key"}]
