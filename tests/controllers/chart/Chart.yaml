apiVersion: v2
name: store
description: A release for the test with real controllers.
version: 1.0.0
