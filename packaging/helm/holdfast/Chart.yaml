apiVersion: v2
name: holdfast
description: A secure Holdfast cluster that protects the PostgreSQL servers of one fleet file
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.28.0-0"
