apiVersion: v2
name: ottla
description: A Kafka-compatible, replicated event-streaming cluster
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.30.0-0"
