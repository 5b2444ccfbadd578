apiVersion: v2
name: weir
description: A replicated Redis Streams cluster
type: application
version: 0.1.4
appVersion: 0.1.4
kubeVersion: ">=1.28.0-0"
