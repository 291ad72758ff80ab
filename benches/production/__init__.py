"""The configuration of `measure --production`, which is equal for all servers."""
