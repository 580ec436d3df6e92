apiVersion: v2
name: pgaa
description: An active-active mesh of PostgreSQL servers
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.28.0-0"
