apiVersion: v2
name: waxwing
description: A message broker in which the certificate is the account
type: application
# `make version` sets both versions.
version: 0.0.0-dev
appVersion: 0.0.0-dev
kubeVersion: ">=1.28.0-0"
