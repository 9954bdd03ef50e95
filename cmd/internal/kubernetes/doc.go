// Package kubernetes has the commands that the jobs of the Helm chart run, whose image has no shell and no kubectl.
// Brokers never use the API of Kubernetes. docs/internals/clients.md has the reasons.
package kubernetes
