apiVersion: v2
name: whisp
description: A serverless function platform with the OpenWhisk API
type: application
version: 0.8.0
appVersion: "0.8.0"
kubeVersion: ">=1.25.0-0"
keywords: [serverless, faas, openwhisk]
