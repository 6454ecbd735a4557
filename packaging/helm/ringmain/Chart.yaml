apiVersion: v2
name: ringmain
description: A Kafka-compatible broker for Linux
type: application
version: 0.6.0
appVersion: "0.6.0"
kubeVersion: ">=1.25.0-0"
keywords: [kafka, streaming]
