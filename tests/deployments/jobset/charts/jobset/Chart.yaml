apiVersion: v2
name: jobset
description: A stand-in with the names of JobSet's chart, for the steps of docs/standalone.md.
version: 0.0.1
