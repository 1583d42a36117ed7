apiVersion: v2
name: tidemill
description: A secured cluster of the Tidemill stream processor
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.27.0-0"
