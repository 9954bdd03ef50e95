apiVersion: v2
name: waxwing
description: A message broker in which the certificate is the account
type: application
# `make version` sets both versions.
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.28.0-0"
