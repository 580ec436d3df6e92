apiVersion: v2
name: pgaa
description: An active-active mesh of PostgreSQL servers
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.28.0-0"
