apiVersion: v2
name: quorate
description: A cluster of Quorate, a key-value store with the API of etcd
type: application
version: 0.1.7
appVersion: v3.7.1-quorate.0.1.7
kubeVersion: ">=1.27.0-0"
