apiVersion: v2
name: backlot
description: One Kubernetes operator for all your databases
type: application
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.30.0-0"
home: https://github.com/backlot-dev/backlot
