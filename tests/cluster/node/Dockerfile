# The image of the nodes. With another entrypoint, it also stands in for each image that Kubernetes would pull.
FROM kuorum-test-node:bookworm
COPY bin /usr/local/bin
