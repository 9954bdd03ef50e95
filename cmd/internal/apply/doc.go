// Package apply has the commands apply and export, which keep topics, groups and the policy in YAML files.
//
// apply reads all files, compares them with the cluster, and checks the resulting changes before it makes the first.
// The changes are separate requests, not one transaction. The policy is a text that only package policy interprets.
package apply
