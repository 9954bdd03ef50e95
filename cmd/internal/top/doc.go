// Package top has the command that shows the busiest topics and identities, and the groups with most lag.
package top
